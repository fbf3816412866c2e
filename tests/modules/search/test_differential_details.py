"""Details of replies and errors, compared with Redis Stack's. Here the order of fields counts."""

from __future__ import annotations

import pytest

from tests.modules.harness import Pair
from tests.modules.search.comparison import VECTOR, commands, plain
from tests.modules.search.support import Searcher

pytestmark = pytest.mark.peers

SETUP = f"""
FT.CREATE i NOSCOREIDX SKIPINITIALSCAN SCHEMA t TEXT u TEXT n NUMERIC SORTABLE p GEO v {VECTOR} L2
FT.CREATE j ON JSON SKIPINITIALSCAN SCHEMA $.t AS t TEXT $.s AS s TAG SORTABLE $.v AS v {VECTOR} L2
HSET a t tea p 1,2 n 2 v v:1,2
HSET b n 1 t mug u tea
"""
PARAMS = "PARAMS 4 q v:0,0 w word DIALECT 2"
CASES = {
    "order of fields": f"""
        FT.SEARCH i * SORTBY n
        FT.SEARCH i * SORTBY t DESC
        FT.SEARCH i "*=>[KNN 1 @v $q]" SORTBY n {PARAMS}
    """,
    "repeated names": """
        FT.SEARCH i mug RETURN 4 u As t t
        FT.AGGREGATE i mug LOAD 4 u AS t t
    """,
    "count": "FT.AGGREGATE i * LIMIT 0 0 SORTBY 1 @n MAX 1",
    "explained aggregation": "FT.EXPLAIN i tea GROUPBY 1 @n REDUCE COUNT 0",
    "sorted arrays": """
        JSON.SET c $ '{"t": ["m", "a"]}'
        JSON.SET d $ '{"t": "b"}'
        FT.SEARCH j * SORTBY t NOCONTENT WITHSORTKEYS DIALECT 3
    """,
    "errors": f"""
        FT.SEARCH i "@n:[$w]" {PARAMS}
        FT.SEARCH i "@n:[1 $w]"
        FT.SEARCH i "tea mug=>[KNN 1 @v $q]" {PARAMS}
        FT.SEARCH i "*=>[KNN $w @v $none]" {PARAMS}
        FT.SEARCH i "@v:[VECTOR_RANGE 1 $q]=>{{$yield_distance_as: d}}=>[KNN 1 @v $q AS d]" {PARAMS}
        FT.DROPINDEX i DD DD
        FT.CREATE k ON JSON SCHEMA $.v[ {VECTOR} L2
    """,
    "figures and failures": """
        HSET c p 200,1
        FT.INFO i
        JSON.SET d $ '{"t": {}}'
        FT.INFO j
        JSON.SET e $ '{"v": [1, "2"]}'
        FT.INFO j
    """,
    "late synonyms": """
        FT.SYNUPDATE i cups SKIPINITIALSCAN cup mug
        FT.SEARCH i cup
        HSET c t mug n 3
        HSET d u cup n 4
        FT.SEARCH i cup SORTBY n
        FT.SEARCH i @t:cup
        FT.SEARCH i mug SORTBY n
    """,
    "late synonyms from another database": """
        SELECT 1
        FT.SYNUPDATE i cups SKIPINITIALSCAN cup mug
        SELECT 0
        FT.SEARCH i cup NOCONTENT
    """,
    "late synonyms after the same write": """
        FT.SYNUPDATE i cups SKIPINITIALSCAN cup mug
        HSET b t mug
        FT.SEARCH i cup NOCONTENT
    """,
    "whole numbers with a point": """
        FT.SEARCH i mug NOCONTENT LIMIT 0.0 10.0 TIMEOUT 500.0 SLOP 1.0 DIALECT 2.0
        FT.SEARCH i mug LIMIT 0 1.5
        FT.AGGREGATE i mug WITHCURSOR COUNT 10.0 MAXIDLE 1500.0
    """,
    "sorted by another name": """
        FT.CREATE k SKIPINITIALSCAN SCHEMA w AS word TEXT SORTABLE x AS number NUMERIC
        HSET c w Tea x 1.50
        FT.SEARCH k tea SORTBY word
        FT.SEARCH k tea SORTBY number
    """,
    "sorted without a distance": f"""
        HSET b v v:9,9
        FT.SEARCH i "mug | @v:[VECTOR_RANGE 1 $q]=>{{$yield_distance_as: d}}" SORTBY u {PARAMS}
    """,
    "loaded twice": """
        FT.AGGREGATE i mug LOAD 4 @u AS t @t
        FT.AGGREGATE i mug LOAD 3 @u AS x LOAD 3 @t AS x
    """,
    "times before 1970": """
        FT.AGGREGATE i mug APPLY timefmt(-1.5) AS a APPLY timefmt(-1e10) AS b APPLY year(-1) AS c
    """,
    "wrong aggregation to explain": """
        FT.EXPLAIN i tea GROUPBY 1 @none
        FT.EXPLAIN i 'tea|' GROUPBY 1 @n
        FT.EXPLAIN i tea RETURN 1 t NONE
    """,
}


def agrees(command, ours, theirs):
    ours, theirs = plain(ours), plain(theirs)
    if command[0] != b"FT.INFO":
        return ours == theirs
    names = b"attributes", b"num_records", b"Index Errors"
    return all(ours[ours.index(name) + 1] == theirs[theirs.index(name) + 1] for name in names)


@pytest.mark.parametrize("case", CASES)
def test_replies_agree(oracle, case):
    pair, batch = Pair(oracle, agrees), commands(SETUP) + commands(CASES[case])
    pair.reset(2)
    found = pair.first_difference(batch)
    assert found is None, f"{batch[found[0]]}\n{found[1]}"


def test_a_cursor_is_read_with_the_idle_time_that_redis_py_adds():
    node = Searcher()
    for command in commands(SETUP):
        node(*command)
    _, cursor = node.run("FT.AGGREGATE i * LOAD 1 t WITHCURSOR COUNT 1")
    page, _ = node.run(f"FT.CURSOR READ i {cursor} MAXIDLE 5000 COUNT 1")
    assert [row[b"extra_attributes"] for row in page[b"results"]] == [{b"t": b"mug"}]
