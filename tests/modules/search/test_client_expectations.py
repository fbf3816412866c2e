"""Small answers of Redis 8 that the test suite of go-redis checks."""

from __future__ import annotations

from math import inf, nan
from random import Random

import pytest

from tests.modules.harness import Pair
from tests.modules.search.comparison import same_values
from tests.modules.search.support import Searcher, blob


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("FT.ALIASADD old new", "Alias conflicts with an existing index name"),
        ("FT.ALIASUPDATE old new", "Alias conflicts with an existing index name"),
        ("FT.SEARCH old * LIMIT 5 0", "`offset` of the LIMIT must be 0"),
        ("FT.AGGREGATE old * LIMIT 5 0 GROUPBY 0", "`offset` of the LIMIT must be 0"),
    ],
)
def test_what_only_redis_8_refuses_still_works_unless_that_is_emulated(line, error):
    plain = Searcher()
    emulating = Searcher(emulate="redis:8.8")
    for node in (plain, emulating):
        node.run("FT.CREATE old SCHEMA t TEXT")
        node.run("FT.CREATE new SCHEMA t TEXT")
        node.run("FT.SEARCH old * LIMIT 0 0")
    plain.run(line)
    with pytest.raises(AssertionError, match=error):
        emulating.run(line)


@pytest.mark.parametrize("copies", [1, 100])
def test_a_sum_is_nan_only_without_numbers(copies):
    node = Searcher()
    node.run("FT.CREATE i SCHEMA g TAG n NUMERIC")
    for copy in range(copies):
        for group, numbers in {"a": [], "b": ["-0"], "c": ["1", "-1"]}.items():
            node("HSET", f"{group}{copy}", "g", group)
            for number in numbers:
                node("HSET", f"{group}{copy}:{number}", "g", group, "n", number)
    rows = node.rows("FT.AGGREGATE i * GROUPBY 1 @g REDUCE SUM 1 @n AS s SORTBY 1 @g")
    assert [row[b"s"] for row in rows] == [b"nan", b"0", b"0"]


@pytest.mark.parametrize("metric", ["IP", "L2", "COSINE"])
@pytest.mark.parametrize(("algorithm", "size"), [("FLAT", 3), ("FLAT", 300), ("HNSW", 1200)])
def test_a_vector_with_nan_ranks_last_and_has_that_distance(algorithm, size, metric):
    node = Searcher()
    node.run(f"FT.CREATE i SCHEMA v VECTOR {algorithm} 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC {metric}")
    rng = Random(1)
    node("HSET", "odd", "v", blob(0, nan))
    for number in range(size):
        node("HSET", number, "v", blob(rng.uniform(-1, 1), rng.uniform(-1, 1)))
    for count in (2, size, size + 1):
        line = f"FT.SEARCH i '*=>[KNN {count} @v $q AS d]' SORTBY d LIMIT 0 9999 DIALECT 2 PARAMS 2 q"
        distances = [row[b"d"] for row in node.rows(line, blob(0, 1))]
        assert len(distances) == count
        assert [at for at, each in enumerate(distances) if each == b"nan"] == [size] * (count > size)
    node("DEL", "odd")
    node.check()


@pytest.mark.parametrize("metric", ["L2", "COSINE"])
def test_a_document_with_an_infinite_vector_is_found_and_ranks_last(metric):
    node = Searcher()
    node.run(f"FT.CREATE i SCHEMA t TAG v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC {metric}")
    node("HSET", "odd", "t", "odd", "v", blob(0, inf))
    node("HSET", "usual", "t", "usual", "v", blob(1, 0))
    assert node.keys("@t:{odd}") == ["odd"]
    rows = node.rows("FT.SEARCH i '*=>[KNN 2 @v $q AS d]' SORTBY d DIALECT 2 PARAMS 2 q", blob(0, 1))
    assert [row[b"t"] for row in rows] == [b"usual", b"odd"]


def test_acl_cat_has_only_the_commands_of_search_in_upper_case():
    node = Searcher()
    assert b"FT.CREATE" in node.run("ACL CAT search")
    assert {b"FT.SEARCH", b"json.get", b"get"} <= set(node.run("ACL CAT read"))


def test_synonyms_have_the_order_of_redis():
    node = Searcher()
    node.run("FT.CREATE i SCHEMA t TEXT")
    for words in ("boy child offspring", "baby child", "tree wood"):
        node.run(f"FT.SYNUPDATE i id1 {words}")
    assert list(node.run("FT.SYNDUMP i")) == b"baby wood boy tree child offspring".split()


@pytest.mark.peers
def test_the_order_of_synonyms_agrees_as_they_grow(oracle):
    rng = Random(1)
    batch = [("FT.CREATE", "i", "SCHEMA", "t", "TEXT")]
    for number in range(70):
        word = "".join(rng.choices("abc", k=rng.randrange(20))) + str(number)
        batch += [("FT.SYNUPDATE", "i", "group", word), ("FT.SYNDUMP", "i")]
    pair = Pair(oracle, same_values)
    pair.reset(2)
    assert pair.first_difference(batch) is None
