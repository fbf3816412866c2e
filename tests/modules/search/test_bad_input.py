"""Odd documents, queries and files. `SHOAL_SEARCH_FUZZ` sets the number of generated queries."""

from __future__ import annotations

import json
import math
import os
from contextlib import suppress
from random import Random

import pytest

from shoal.node.persistence.errors import RdbError
from shoal.type_kit.nodes import rest_of
from tests.modules.search.generated import create_command, make_document, make_query, write_commands
from tests.modules.search.support import Searcher, blob

pytestmark = pytest.mark.filterwarnings("error")

ROUNDS = int(os.environ.get("SHOAL_SEARCH_FUZZ", 3000))
PIECES = [
    *b"( ) { } [ ] | - ~ * % : ; => \" ' \\ @t @g: @n @p:[ @v $q $k $ w'".split(),
    *b"KNN AS VECTOR_RANGE == < inf 1e999".split(),
    *(b"=>{$weight:", b"=>{$slop:1}", b"=>[KNN $k @v $q]", b"ismissing(", b" ", b"\0", b"\xff", b"1", b"tea"),
]
EXPRESSION_PIECES = "@n @t @g @p 0 1 -1 1e308 inf '' 'a' '%s' NULL"
OPERATORS = "+ - * / % ^ < == != && ||"
FUNCTIONS = "abs log sqrt exp upper strlen contains substr format split to_number geodistance timefmt month"
STAGES = (
    "LOAD *|LOAD 2 t AS|GROUPBY 1 @x|GROUPBY 2 @x @g REDUCE TOLIST 1 @x AS x|SORTBY 2 @x DESC|"
    "LIMIT 1 2|FILTER @x|"
    "REDUCE STDDEV 1 @x|REDUCE QUANTILE 2 @x 1|REDUCE FIRST_VALUE 3 @x BY @x|REDUCE RANDOM_SAMPLE 2 @x 3|"
    "REDUCE COUNT_DISTINCT 1 x|ADDSCORES|SCORER TFIDF|INKEYS 1 d:1|SLOP 0|DIALECT 3|MAX|1"
)


@pytest.fixture
def node():
    rng, node = Random(0), Searcher()
    node(*create_command(is_json=False))
    for key in range(12):
        node(*write_commands(f"d:{key}", make_document(rng, has_arrays=False), is_json=False)[1])
    return node


def answers_or_refuses(node, *command):
    try:
        node(*command)
    except AssertionError as error:
        assert "internal error" not in str(error), command


@pytest.mark.slow
def test_no_query_causes_an_internal_error(node):
    rng = Random(1)
    for _ in range(ROUNDS):
        dialect = rng.randint(1, 2)
        text = make_query(rng, dialect, depth=1)[0].encode()
        for _ in range(rng.randint(1, 3)):
            at = rng.choice([0, len(text), rng.randrange(len(text) + 1)])
            text = text[:at] + rng.choice(PIECES) + text[at + rng.randrange(3) :]
        parameters = (
            "PARAMS",
            4,
            "q",
            blob(0, rng.choice([0, 1e38, math.nan])),
            "k",
            rng.choice([0, 2, 10**17, ""]),
        )
        answers_or_refuses(
            node, rng.choice(["FT.SEARCH", "FT.EXPLAIN"]), "i", text, "DIALECT", dialect, *parameters
        )


def make_expression(rng, depth=2):
    kind = rng.randrange(3) if depth else 0
    operands = [make_expression(rng, depth - 1) for _ in range(rng.randint(1, 3) if kind else 0)]
    if kind == 1:
        return f"{rng.choice(FUNCTIONS.split())}({','.join(operands)})"
    return f" {rng.choice(OPERATORS.split())} ".join(operands) or rng.choice(EXPRESSION_PIECES.split())


@pytest.mark.slow
def test_no_pipeline_causes_an_internal_error(node):
    rng = Random(2)
    for _ in range(ROUNDS // 2):
        stages = " ".join(rng.choices(STAGES.split("|"), k=rng.randrange(4))).split()
        answers_or_refuses(node, "FT.AGGREGATE", "i", "*", "APPLY", make_expression(rng), "AS", "x", *stages)


ODD_STRINGS = [
    b"",
    b" ",
    b"\0",
    b"\1 a \\\1",
    b"\xff\xfe",
    b"a\\",
    b"nan",
    b"1_0",
    b"-0",
    b"-inf",
    b"1,200",
    b"0,0",
]
ODD_STRINGS += ["İß".encode(), blob(math.nan, 1), blob(3e38, 3e38), blob(0, 0), b"tea " * 70_000]
ODD_VALUES = [
    None,
    True,
    "",
    1e308,
    2**64 - 1,
    [],
    {},
    [[]],
    [None],
    ["", "a"],
    [1, "a"],
    [1e308, 0],
    [0, -0.0],
    "0,0",
]


@pytest.mark.slow
@pytest.mark.parametrize("is_json", [False, True])
def test_no_document_stops_the_node(is_json):
    node, prefix = Searcher(), "$." * is_json
    node(*create_command(is_json))
    graph = "VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC COSINE"
    extras = f"SCORE_FIELD {prefix}x LANGUAGE_FIELD {prefix}t FILTER '!exists(@n) || @n < 5'"
    schema = f"{prefix}t AS t TEXT INDEXEMPTY SORTABLE {prefix}n AS n NUMERIC {prefix}v AS v {graph}"
    node.run(f"FT.CREATE j ON {'JSON' if is_json else 'HASH'} {extras} SCHEMA {schema}")
    for name in "tghnpvx":
        for number, value in enumerate(ODD_VALUES if is_json else ODD_STRINGS):
            for key in ("d:same", f"d:{name}{number}"):
                node(
                    *(
                        ("JSON.SET", key, "$", json.dumps({name: value}))
                        if is_json
                        else ("HSET", key, name, value)
                    )
                )
        node("DEL", "d:same")
    for index in "ij":
        info = node("FT.INFO", index)
        assert info[b"hash_indexing_failures"] > 0
        assert (
            len(node.keys("*", index=index))
            == len(node.keys("*", "SORTBY", "t", index=index))
            == info[b"num_docs"]
        )
    node.check()
    node("DEL", *node("KEYS", "*"))
    assert node.index().memory_bytes() == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "error"),
    [
        (("FT.SEARCH", "i", "(" * 200 + "x" + ")" * 200), "nested deeper than 128"),
        (("FT.SEARCH", "i", "-" * 200 + "x", "DIALECT", 2), "nested deeper than 128"),
        (("FT.SEARCH", "i", "x|" * 30_000 + "x"), "more than 50000 tokens"),
        (("FT.SEARCH", "i", "x" * 2_000_000), "longer than"),
        (
            ("FT.SEARCH", "i", "$p " * 50, "PARAMS", 2, "p", "A" * 100_000, "DIALECT", 2),
            "parameters add more",
        ),
        (("FT.SEARCH", "i", "%" + "x" * 2000 + "%"), "longer than"),
        (("FT.AGGREGATE", "i", "*", "FILTER", "!" * 100 + "1"), "nested deeper than 64"),
        (("FT.AGGREGATE", "i", "*", *["APPLY", "format('%s%s', @u, @u)", "AS", "u"] * 40), "longer than"),
        (("FT.AGGREGATE", "i", "*", *["FILTER", "1"] * 200), "more than 128 steps"),
        (("FT.AGGREGATE", "i", "*", *["FILTER", "1+" * 4000 + "1"] * 3), "more than 20000 tokens"),
        (("FT.AGGREGATE", "i", "*", "SUMMARIZE"), "SUMMARIZE is not supported"),
        (("FT.CREATE", "k", "TEMPORARY", "x", "SCHEMA", "t", "TEXT"), "Bad arguments for TEMPORARY"),
        (("FT.CREATE", "k", "ON", "JSON", "SCHEMA", "$.[", "TEXT"), "Invalid JSONPath"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_what_is_beyond_a_limit_or_missing_is_refused_by_name(node, command, error):
    with pytest.raises(AssertionError, match=error):
        node(*command)


@pytest.mark.parametrize("dialect", [1, 2])
def test_the_deepest_query_runs(node, dialect):
    text = "tea"
    for level in range(63):
        text = f"-({text}{' ' if level % 2 else '|'}(x1))=>{{$weight: 2}}"
    assert len(node.keys(text, "DIALECT", dialect)) == 12 - len(node.keys(text[1:], "DIALECT", dialect))


def test_a_long_query_times_out_whatever_the_client_asks(node):
    text = "|".join(["tea"] * 600)
    assert node.keys(text)
    node.tick_ns = 1_000_000
    with pytest.raises(AssertionError, match="Timeout limit was reached"):
        node.keys(text)
    assert node.keys(text, "TIMEOUT", 900)
    with pytest.raises(AssertionError, match="Timeout limit was reached"):
        node.keys(f"{text}|{text}", "TIMEOUT", 0)
    node.run("CONFIG SET search-max-timeout 0")
    assert node.keys(f"{text}|{text}", "TIMEOUT", 0)


def test_a_field_beyond_the_sixteenth_is_not_taken_for_another():
    node = Searcher()
    node("FT.CREATE", "i", "SCHEMA", *(word for number in range(20) for word in (f"f{number}", "TEXT")))
    node.run("HSET first f1 teas")
    node.run("HSET second f17 teas")
    assert (node.keys("@f1:tea"), node.keys("@f17:tea")) == (["first"], ["second"])


@pytest.mark.slow
def test_damaged_definitions_are_refused_or_usable(node):
    node("DEL", *node("KEYS", "*"))
    saved, rng = rest_of(node.start_snapshot())[:-8] + bytes(8), Random(3)
    start = saved.index(b"\xf7") + 12
    for _ in range(100):
        damaged = bytearray(saved)
        damaged[rng.randrange(start, len(saved) - 10)] = rng.randrange(64)
        with suppress(RdbError):
            node.load_snapshot(bytes(damaged))
        node("HSET", "d:1", "t", "tea", "g", "a", "n", 1, "v", blob(1, 2))
        answers_or_refuses(node, "FT.SEARCH", "i", "tea")
        node("FLUSHALL")
