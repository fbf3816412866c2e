"""Compares generated aggregations with Redis Stack's: on hashes and JSON, and in every dialect.

Each document has every field, because Redis stops at a missing one. Its count is inexact, and ignored.
"""

from __future__ import annotations

import json
from random import Random

import pytest

from tests.modules.harness import Pair
from tests.modules.search.comparison import VECTOR, by_name, plain
from tests.modules.search.support import blob

pytestmark = pytest.mark.peers

DOCUMENTS, QUERIES = 24, 150
NAMES = ["Paris", "paris", "PARIS", "Ada Byron", "zug", "Zürich", "Élan", "été", "Ωμέγα", "東京"]
TEXTS = {
    "tag": "TAG",
    "stag": "TAG SORTABLE",
    "utag": "TAG SORTABLE UNF",
    "text": "TEXT",
    "stext": "TEXT SORTABLE",
}
NUMBERS = {"n": "NUMERIC", "sn": "NUMERIC SORTABLE"}
ARRAYS = {"tags": "TAG", "stags": "TAG SORTABLE", "ns": "NUMERIC"}


def setup_commands(rng, is_json):
    fields = {**TEXTS, **NUMBERS, "id": "NUMERIC SORTABLE", "v": f"{VECTOR} L2"}
    schema = [f"{'$.' * is_json}{name} AS {name} {kind}" for name, kind in fields.items()]
    schema += [f"$.{name}[*] AS {name} {kind}" for name, kind in ARRAYS.items() if is_json]
    yield f"FT.CREATE i ON {'JSON' if is_json else 'HASH'} SCHEMA {' '.join(schema)}".split()
    for number, place in enumerate(rng.sample(range(100), DOCUMENTS)):
        document = {name: rng.choice(NAMES) for name in TEXTS}
        document |= {name: rng.choice([-3, 0.5, 4, 6, 100]) for name in (*NUMBERS, "extra")} | {"id": number}
        if is_json:
            document |= {name: rng.sample(NAMES, rng.randint(1, 3)) for name in ("tags", "stags")}
            document |= {"ns": rng.sample(range(9), rng.randint(1, 3)), "v": [place, 0]}
            yield "JSON.SET", f"d:{number}", "$", json.dumps(document)
        else:
            yield (
                "HSET",
                f"d:{number}",
                "v",
                blob(place, 0),
                *(word for pair in document.items() for word in pair),
            )


def make_command(rng, is_json):
    text = rng.choice([*TEXTS, *["tags", "stags"] * is_json])
    number = rng.choice([*NUMBERS, "extra", *["ns"] * is_json])
    load_number = f"LOAD 3 {'$.' * is_json}extra AS extra" if number == "extra" else f"LOAD 1 @{number}"
    load, by_id = f"LOAD 1 @{text} {load_number}", "SORTBY 2 @id ASC MAX 30"
    reducer = rng.choice(["SUM", "MIN", "MAX", "AVG", "STDDEV", "COUNT_DISTINCT"])
    single = rng.choice(list(TEXTS))
    string = f"format('%s',@{text})"  # from dialect 3 on, Redis's own comparison and strlen need this
    maybe_load = rng.choice(["", f"LOAD 1 @{single}"])
    reducers = f"REDUCE {reducer} 1 @{number} REDUCE MIN 1 @id AS id"
    stages = rng.choice(
        [
            f"{load} {by_id}",
            f"{by_id} {load}",
            f"{load} APPLY @{number}*2 AS x APPLY strlen({string}) AS y APPLY @{text} AS z {by_id}",
            f"{load} FILTER {string}=='Paris'||@{number}>4 {by_id}",
            f"{maybe_load} {load_number} GROUPBY 1 @{single} {reducers} {by_id}",
            f"{maybe_load} SORTBY 4 @{single} {rng.choice(['ASC', 'DESC'])} @id ASC",
            f"{load_number} SORTBY 4 @{number} DESC @id ASC LIMIT 2 5",
            "FILTER @stag=='paris' LOAD 1 @stag " + by_id,
        ]
    )
    last_dialect = 3 if "SORTBY 4" in stages else 4  # there, Redis refuses a second key
    if rng.random() < 0.75:
        return "FT.AGGREGATE", "i", "*", *stages.split(), "DIALECT", rng.randint(1, last_dialect)
    query = rng.choice(["*", "(@sn:[0 inf])"]) + f"=>[KNN {rng.randint(1, 8)} @v $q AS d]"
    stages = rng.choice([stages, load, f"{load} LIMIT 1 2", "GROUPBY 0 REDUCE FIRST_VALUE 1 @d"])
    near = "PARAMS", 2, "q", blob(rng.randrange(100) + 0.25, 0)
    return "FT.AGGREGATE", "i", query, *near, *stages.split(), "DIALECT", rng.randint(2, last_dialect)


def same_rows(command, ours, theirs):
    if command[0] != b"FT.AGGREGATE":
        return ours == theirs
    return ours[0] == theirs[0] == b"*" and by_name(plain(ours)[1:]) == by_name(plain(theirs)[1:])


@pytest.mark.parametrize("seed", range(4))
def test_generated_aggregations_agree(oracle, seed):
    rng, is_json, pair = Random(seed), bool(seed % 2), Pair(oracle, same_rows)
    pair.reset(2)
    assert pair.first_difference(list(setup_commands(rng, is_json))) is None
    commands = [make_command(rng, is_json) for _ in range(QUERIES)]
    differences = [(command, found[1]) for command in commands if (found := pair.first_difference([command]))]
    assert not differences, "\n".join(f"{command}\n{text}" for command, text in differences[:5])


LAYOUTS = ["%FT%TZ", "%Y%m%d", "%c", "%D %r", "%A, %e %B %Y %R", "%Y %j", "%y-%b-%d %%", "%F %I%p"]
BAD_STAGES = [
    "RETURN 1 n", "HIGHLIGHT", "SUMMARIZE", "APPLY", "APPLY 1 AS", "APPLY split()", "APPLY substr(1)",
    "APPLY parsetime(1,2)", "APPLY parsetime()", "APPLY to_number('x')", "APPLY format('%')",
    "GROUPBY 0 REDUCE COUNT 1 @n", "GROUPBY 0 REDUCE SUM 0", "GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @n 1001",
    "GROUPBY 0 REDUCE FIRST_VALUE 2 @n x",
]  # fmt: skip


def make_shaped_command(rng):
    """It sorts, so that Redis's count is exact."""
    query = rng.choice(["*", "@text:paris", "@text:(ada|zug)", "@tag:{paris}", "@stext:byr* -@n:[4 4]"])
    if rng.random() < 0.2:
        return "FT.AGGREGATE", "i", "*", *rng.choice(BAD_STAGES).split()
    layout, text = rng.choice(LAYOUTS), f"timefmt({rng.randrange(1 << 31)},'%s')"
    stages = [
        ("APPLY", f"parsetime({rng.choice([text % layout, '@stag'])},'{layout}')", "AS", "time"),
        ("APPLY", f"matched_terms({rng.choice(['', '1', '-1'])})", "AS", "terms"),
        ("APPLY", "@sn+1", "AS", "x"),
        ("LOAD", 2, "@text", "@extra"),
    ]
    flags = rng.sample(["WITHSCORES", "WITHSORTKEYS", "ADDSCORES", "NOCONTENT"], rng.randrange(4))
    key = rng.choice(["@utag", "@sn"])
    ending = rng.choice(
        [f"SORTBY 2 {key} @id", f"SORTBY 2 {key} @id LOAD 1 @n", f"GROUPBY 1 {key} SORTBY 1 {key}"]
    )
    chosen = [word for stage in rng.sample(stages, rng.randrange(5)) for word in stage]
    return "FT.AGGREGATE", "i", query, "SCORER", "DISMAX", *flags, *chosen, *ending.split(), "DIALECT", 2


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_parts_of_rows_their_order_and_errors_agree(oracle, protocol):
    rng, pair = Random(protocol), Pair(oracle, lambda command, ours, theirs: plain(ours) == plain(theirs))
    pair.reset(protocol)
    assert pair.first_difference(list(setup_commands(rng, False))) is None
    commands = [make_shaped_command(rng) for _ in range(2 * QUERIES)]
    commands += [("FT.CURSOR", "GC", "i", 0), ("FT.CURSOR", "READ", "i", 1, "COUNT", "x")]
    differences = [(command, found[1]) for command in commands if (found := pair.first_difference([command]))]
    assert not differences, "\n".join(f"{command}\n{text}" for command, text in differences[:5])


@pytest.mark.parametrize(("protocol", "is_json"), [(3, True), (3, False), (2, True)])
def test_the_formats_agree(oracle, protocol, is_json):
    """The ids have one digit, because Redis sorts them as strings after LOAD *."""
    pair = Pair(oracle, lambda command, ours, theirs: plain(ours) == plain(theirs))
    pair.reset(protocol)
    pipelines = "LOAD *", "LOAD 4 @n @ns @tags @text APPLY @n/4 AS x", "GROUPBY 1 @id REDUCE SUM 1 @sn"
    commands = [
        ("FT.AGGREGATE", "i", "@id:[0 9]", *f"{stages} SORTBY 1 @id FORMAT {name}".split())
        for stages in pipelines
        for name in ("EXPAND", "STRING", "other", "")
    ]
    assert pair.first_difference([*setup_commands(Random(1), is_json), *commands]) is None
