"""FT.HYBRID beside a plain model, because no real server with that command runs in these tests."""

from __future__ import annotations

import json
import math
from random import Random

import pytest

from shoal.node.modules.search.aggregation import cursors
from shoal.node.modules.search.schema.catalog import Catalog
from shoal.node.resp.writer import encode_command
from tests.embedded.projects import extract, run_pytest
from tests.modules.search.small_steps import use_small_steps
from tests.modules.search.support import Searcher, blob
from tests.unit.server.client import World

pytestmark = pytest.mark.filterwarnings("error")

WORDS = ["tea", "milk", "lemon", "mint"]
NEAR = "PARAMS", 2, "v", blob(0, 0)
HEAD = "FT.HYBRID i SEARCH tea VSIM @v $v"


def make_documents(rng, count=60):
    return {
        f"d:{n}": {"t": " ".join(rng.choices(WORDS, k=4)), "g": "ab"[n % 2], "n": n, "v": [x, 64]}
        for n, x in enumerate(rng.sample(range(1, 200), count))
    }


def fill(run, documents, metric="L2", is_json=False):
    kinds = {"t": "TEXT", "g": "TAG", "n": "NUMERIC", "v": "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC"}
    schema = " ".join(f"{'$.' * is_json}{name} AS {name} {kind}" for name, kind in kinds.items())
    run(*f"FT.CREATE i ON {'JSON' if is_json else 'HASH'} SCHEMA {schema} {metric}".split())
    for key, each in documents.items():
        if is_json:
            run("JSON.SET", key, "$", json.dumps(each))
        else:
            run("HSET", key, "t", each["t"], "g", each["g"], "n", each["n"], "v", blob(*each["v"]))


def distance(metric, vector):
    """From (1, 0)."""
    x, y = vector
    return {"L2": (x - 1) ** 2 + y**2, "IP": 1 - x, "COSINE": 1 - x / math.hypot(x, y)}[metric]


def make_case(rng, documents, metric):
    """Return a query and all its rows. With DISMAX, a word's score is its frequency."""
    word, window, lowest = rng.choice([*WORDS, "none"]), rng.choice([1, 7, 20, 99]), rng.choice([0, 30, 99])
    texts = {key: count for key, each in documents.items() if (count := each["t"].split().count(word))}
    distances = {key: distance(metric, each["v"]) for key, each in documents.items() if each["n"] >= lowest}
    best, nearest = sorted(texts, key=lambda key: -texts[key])[:window], sorted(distances, key=distances.get)
    if rng.random() < 0.5:
        method, nearest = f"KNN 2 K {(count := rng.randint(1, 30))}", nearest[:count]
    else:
        radius = abs(distance(metric, [rng.randrange(1, 200) + 0.5, 64]))
        method, nearest = f"RANGE 2 RADIUS {radius}", [key for key in nearest if distances[key] <= radius]
    is_linear, rows = rng.random() < 0.5, {key: {"__key": key, "both": 0} for key in documents}
    for rank, key in enumerate(best, 1):
        rows[key] |= {"text": texts[key], "both": 0.25 * texts[key] if is_linear else 1 / (5 + rank)}
    for rank, key in enumerate(nearest[:window], 1):
        rows[key]["near"] = 1 / (1 + distances[key]) if metric == "L2" else 1 - distances[key] / 2
        rows[key]["both"] += 2 * rows[key]["near"] if is_linear else 1 / (5 + rank)
    among = rng.choice(["FILTER %s", "FILTER 3 %s POLICY ADHOC"]) % f"@n>={lowest}" if lowest else ""
    fusion = "LINEAR 8 ALPHA 0.25 BETA 2" if is_linear else "RRF 6 CONSTANT 5"
    query = (
        f"SEARCH {word} SCORER DISMAX YIELD_SCORE_AS text VSIM @v $v {method} {among} YIELD_SCORE_AS near "
        f"COMBINE {fusion} WINDOW {window} YIELD_SCORE_AS both"
    )
    return query, sorted((row for row in rows.values() if len(row) > 2), key=lambda row: -row["both"])


def paired(words):
    assert isinstance(words, list), words
    return dict(zip(words[::2], words[1::2], strict=True))


def finish(world, client):
    while world.server.wants_turn:
        world.pass_time(0)
    (reply,) = client.received()
    return reply


def start(client, line, vector=(1, 0)):
    client.send(encode_command([*line.encode().split(), b"PARAMS", b"2", b"v", blob(*vector)]))


@pytest.fixture
def node():
    fill(node := Searcher(), make_documents(Random(1)))
    yield node
    assert not node.keyspace.module_data[Catalog].held_bytes()


@pytest.mark.processes
def test_the_example(tmp_path):
    extract("reference/hybrid-search.md", tmp_path)
    assert "1 passed" in run_pytest(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("is_json", [False, True])
@pytest.mark.parametrize("metric", ["L2", "IP", "COSINE"])
def test_generated_queries_agree_with_the_model(metric, is_json, monkeypatch):
    if is_json:
        use_small_steps(monkeypatch)
    rng, world = Random(f"{metric}{is_json}"), World()
    fill(client := world.client(), documents := make_documents(rng), metric, is_json)
    for _ in range(50):
        query, rows = make_case(rng, documents, metric)
        loaded = [row | {"n": documents[row["__key"]]["n"]} for row in rows]
        odd = [row for row in loaded if row["n"] % 2]
        stages, total, expected = rng.choice(
            [
                ("", len(rows), rows[:10]),
                ("NOSORT LIMIT 3 99", len(rows), rows[3:]),
                ("LOAD 2 @__key @n FILTER @n%2", len(odd), odd[:10]),
                ("SORTBY 2 @n DESC", len(rows), sorted(loaded, key=lambda row: -row["n"])[:10]),
                ("GROUPBY 0 REDUCE COUNT 0 AS c", len(rows[:1]), [{"c": len(rows)}] * bool(rows)),
            ]
        )
        start(client, f"FT.HYBRID i {query} {stages}")
        reply = paired(finish(world, client))
        found = [
            {k: v if k == "__key" else float(v) for k, v in paired(row).items()} for row in reply["results"]
        ]
        assert (reply["total_results"], found) == (total, [pytest.approx(row) for row in expected]), query


@pytest.mark.parametrize(
    ("stages", "names"),
    [
        ("", "__key __score"),
        ("COMBINE RRF YIELD_SCORE_AS s", "__key s"),
        ("LOAD 2 @n @g", "n g"),
        ("LOAD 4 @n @__score AS s", "n s"),
        ("LOAD 1 @n APPLY @__score*2 AS s", "__score n s"),
        ("LOAD *", "t g n v"),
    ],
)
def test_a_row_has_the_key_and_the_score_unless_it_loads_other_fields(node, stages, names):
    reply = node.run(f"{HEAD} {stages}", *NEAR)
    assert list(reply) == [b"total_results", b"results", b"warnings", b"execution_time"]
    assert [set(row) for row in reply[b"results"]] == [set(names.encode().split())] * 10


def test_tags_have_no_score_and_keep_it_for_other_queries(node):
    reply = node.run("FT.HYBRID i SEARCH @g:{a} VSIM @v $v COMBINE LINEAR 4 ALPHA 1 BETA 0", *NEAR)
    assert {row[b"__score"] for row in reply[b"results"]} == {b"0"}
    assert float(node.rows("FT.AGGREGATE i @g:{a} ADDSCORES DIALECT 2")[0][b"__score"]) > 0


def test_each_search_gets_a_cursor(node):
    ids = node.run(f"{HEAD} WITHCURSOR COUNT 3", *NEAR)
    nearest = node.keys("*=>[KNN 10 @v $v AS d]", "SORTBY", "d", *NEAR)
    for clause, expected in ((b"SEARCH", node.keys("tea")[:20]), (b"VSIM", nearest)):
        id_, keys = ids[clause], []
        while id_:
            page, id_ = node.run("FT.CURSOR READ i", id_)
            keys += [row[b"extra_attributes"][b"__key"].decode() for row in page[b"results"]]
        assert keys == expected


def test_it_runs_in_transactions_and_scripts_and_on_a_full_node(node):
    expected = node.run(HEAD, *NEAR)
    node("MULTI")
    node.run(HEAD, *NEAR)
    assert node("EXEC") == [expected]
    node.run("CONFIG SET maxmemory 1")
    assert (
        node("EVAL", "return redis.call(unpack(ARGV))[2]", 0, *HEAD.split(), *NEAR)
        == expected[b"total_results"]
    )


def test_it_has_the_limits_of_an_aggregation(node, monkeypatch):
    monkeypatch.setattr(cursors, "ALWAYS_GRANTED_BYTES", 0)
    node.run("CONFIG SET search-max-aggregate-memory 5000")
    with pytest.raises(AssertionError, match="more memory"):
        node.run(f"{HEAD} LOAD *", *NEAR)
    node.tick_ns = 5_000_000
    with pytest.raises(AssertionError, match="Timeout limit"):
        node.run("FT.HYBRID i SEARCH tea|milk VSIM @v $v TIMEOUT 1", *NEAR)


def test_a_document_that_changes_during_a_pause_has_one_row_with_its_new_score(monkeypatch):
    use_small_steps(monkeypatch)
    world, documents = World(), make_documents(Random(1))
    fill(writer := world.client(), documents)
    query = "SEARCH * VSIM @v $v KNN 2 K 99 YIELD_SCORE_AS near COMBINE RRF 2 WINDOW 99"
    start(reader := world.client(), f"FT.HYBRID i {query} LOAD 2 @__key @t LIMIT 0 99")
    assert reader.session.blocked is not None
    writer("DEL", "d:58")
    writer("HSET", "d:59", "t", "new", "v", blob(1, 0))
    rows = list(map(paired, paired(finish(world, reader))["results"]))
    assert sorted(row["__key"] for row in rows) == sorted(set(documents) - {"d:58"})
    assert {"__key": "d:59", "t": "new", "near": "1"} in rows


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.HYBRID i tea", "SEARCH keyword is required"),
        ("FT.HYBRID i SEARCH tea VSIM @t $v", "Expected a VECTOR field"),
        ("FT.HYBRID i SEARCH tea VSIM @v $w", "No such parameter"),
        ("FT.HYBRID i SEARCH tea VSIM @v abc WITHCURSOR", "blob size"),
        ("FT.HYBRID i SEARCH '*=>[KNN 1 @v $v]' VSIM @v $v", "Vector expressions are not allowed"),
        (f"{HEAD} KNN 2 K 0", "Invalid K value"),
        (f"{HEAD} KNN 4 K 1 K 1", "Duplicate K"),
        (f"{HEAD} RANGE 2 EPSILON 1", "Missing required argument RADIUS"),
        (f"{HEAD} COMBINE LINEAR 2 ALPHA 1", "Missing required argument BETA"),
        (f"{HEAD} COMBINE RRF 2 WINDOW 65537", "exceeds maximum"),
        (f"{HEAD} YIELD_SCORE_AS n", "name already exists"),
        (f"{HEAD} YIELD_SCORE_AS \0text", "null byte"),
        (f"{HEAD} NOSORT SORTBY 1 @n", "NOSORT is not allowed"),
        (f"{HEAD} LIMIT 1 0", "must be 0"),
    ],
)
def test_bad_input_is_named(node, line, error):
    with pytest.raises(AssertionError, match=error):
        node.run(line, *NEAR)


@pytest.mark.slow
def test_a_damaged_query_is_answered_or_refused():
    rng, world, errors = Random(1), World(), []
    fill(client := world.client(), documents := make_documents(rng))
    odd = [
        "0",
        "-1",
        "1e308",
        "inf",
        "nan",
        "9" * 18,
        "*",
        "the",
        "@__score",
        "__key",
        "WITHCURSOR",
        "NOSORT",
    ]
    tails = (
        "LOAD 4 @n @near AS x APPLY @x+@text AS y SORTBY 1 @y",
        "GROUPBY 1 @g REDUCE MAX 1 @both LIMIT 1 2",
    )
    for _ in range(600):
        words = f"{make_case(rng, documents, 'L2')[0]} {rng.choice(tails)}".split()
        place = rng.randrange(len(words))
        words[place : place + rng.randrange(3)] = rng.sample(odd + words, rng.randrange(2))
        start(client, f"FT.HYBRID i {' '.join(words)}")
        if isinstance(reply := finish(world, client), str):
            errors.append(reply)
    assert 0 < len(errors) < 560 and not [text for text in errors if text.startswith("ERR")]
