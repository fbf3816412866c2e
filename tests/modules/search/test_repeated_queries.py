"""Parsed queries and expressions are kept for the next request. No request may see another's traces."""

from __future__ import annotations

from itertools import product
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.node.modules.parse_cache import MAX_ENTRIES, ParseCache
from shoal.node.modules.search.query.parser import parse_query
from shoal.plugin import CommandError
from tests.modules.search.support import Searcher, blob

PIECES = (b" ", b" ", b"a", b"The", b"1", b"e", b"_", b"w", b"ismissing", b"inf", "É".encode(), b"\xff")


@pytest.fixture
def node():
    node = Searcher()
    schema = "SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    node.run(f"FT.CREATE i {schema}")
    node.run(f"FT.CREATE all STOPWORDS 0 {schema}")
    for number, text in enumerate(("the hat", "hat", "the shoe", "shoe")):
        node("HSET", number, "t", text, "n", number, "v", blob(number))
    return node


@given(st.lists(st.sampled_from(PIECES), max_size=10).map(b"".join), st.sampled_from((1, 2)))
def test_plain_words_mean_what_they_mean_in_a_long_query(text, dialect):
    short, long = (parse_query(each, dialect, {}, frozenset([b"the"])) for each in (text, text + b" " * 1000))
    assert short == long


def test_each_request_has_its_own_stop_words(node):
    for query, more in (("@t:(the hat)", ()), ("(the hat)=>[KNN 4 @v $v]", ("PARAMS", 2, "v", blob(0)))):
        assert sorted(node.keys(query, *more)) == ["0", "1"]
        assert node.keys(query, *more, index="all") == ["0"]
        assert node.keys(query, *more, "NOSTOPWORDS") == []


def test_each_request_has_its_own_vector_and_filters(node):
    def nearest(number, *options):
        return node.keys("@t:shoe=>[KNN 1 @v $v]", "PARAMS", 2, "v", blob(number), *options)

    assert [nearest(0), nearest(0, "FILTER", "n", 3, 3), nearest(0), nearest(9)] == [["2"], ["3"]] * 2
    assert node.keys("@t:hat", "FILTER", "n", 1, 1) == ["1"]
    assert sorted(node.keys("@t:hat")) == ["0", "1"]


def test_an_expression_counts_for_the_query_that_runs_it(node):
    node("HSET", 0, "long", "x" * (3 << 20))
    query = "FT.AGGREGATE i hat LOAD 1 long APPLY strlen(@long) AS size GROUPBY 0 REDUCE MAX 1 size AS most"
    assert node.rows(query) == [{b"most": b"%d" % (3 << 20)}]
    node("CONFIG", "SET", "search-max-aggregate-memory", 5 << 20)
    with pytest.raises(AssertionError, match="need more memory"):
        node.rows(query)


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        b"@t:$a @n:[$b 9]",
        b"(@g:{$a})=>[KNN $b @v $v AS $a]",
        b"@t:$v=>[KNN 1 @v $v]",
        b"@v:[VECTOR_RANGE $b $v]=>{$weight: $b}",
        b"hat @v:[VECTOR_RANGE $b $v]",
        b"(@v:[VECTOR_RANGE 1 $v] @g:{$a})=>{$weight: $b}",
        b"hat -@v:[VECTOR_RANGE 1 $v]",
        b"@v:[VECTOR_RANGE 1 $a]=>[KNN 1 @v $v]",
        b"*=>[KNN $a @v $absent]",
        b"*=>[KNN 1 @v $absent]",
    ],
)
def test_parameters_mean_what_they_mean_in_a_long_query(text):
    def parsed(text, parameters):
        try:
            query = parse_query(text, 2, parameters, frozenset())
        except CommandError as error:
            return error.text
        return query, query.root.weight

    for values in product((b"1", b"2", b"", b"x" * 99, b"y" * 99), repeat=3):
        parameters = dict(zip((b"a", b"b", b"v"), values, strict=True))
        assert parsed(text, parameters) == parsed(text + b" " * 300, parameters)


@pytest.mark.slow
def test_plain_filters_mean_what_they_mean_in_a_long_query():
    def parsed(text, dialect):
        try:
            return parse_query(text, dialect, parameters, frozenset([b"the"]))
        except CommandError as error:
            return error.text

    def clause():
        tag = b"@g:{%s}" % b"".join(rng.choices(tags, k=rng.randint(1, 2)))
        span = b"@n:[%s %s]" % tuple(rng.choice((b"", b"(")) + rng.choice(bounds) for _ in "ab")
        return rng.choice((b"%s", b"%s ", b"%s ", b"(%s)", b"(%s) ", b"(%s")) % rng.choice((tag, span))

    rng, parameters = Random(1), {b"a": rb"x\-y", b"b": b"2", b"c": b"", b"v": b"v" * 99}
    tags = rb"the A 1 1e5 inf w \* \' \\ \} \$ * $a $b $c $v $absent".split()
    bounds = b"1 -2 -0 3.5 007 inf -inf +inf 1e3 $a $b $b $absent".split()
    endings = b"", b"", b"=>[KNN $b @v $v AS d]", b"=>[KNN 1 @v $v]=>{$ef_runtime: $b}", b"=>[KNN $a @v $v]"
    for _ in range(1500):
        text = rng.choice((b"%s", b"(%s)")) % b"".join(clause() for _ in range(rng.randint(1, 2)))
        text, dialect = text + rng.choice(endings), rng.randint(1, 3)
        assert parsed(text, dialect) == parsed(text + b" " * 300, dialect), text


def test_the_same_options_follow_the_schema_and_the_query(node):
    def first(alias):
        return node.rows(
            f"FT.SEARCH i '*=>[KNN 1 @v $v AS {alias}]' RETURN 2 d x DIALECT 2 PARAMS 2 v", blob(0)
        )[0]

    assert [first("d"), first("e")] == [{b"d": b"0"}, {}]
    node.run("FT.ALTER i SCHEMA ADD t AS x TAG")
    assert first("e") == {b"x": b"the hat"}


def test_only_a_few_short_options_are_kept():
    cache = ParseCache(len)
    assert [cache[b"x" * 2000,], cache[(b"",) * 200], len(cache)] == [1, 200, 0]
    assert all(cache[b"%d" % number,] for number in range(1000))
    assert len(cache) == MAX_ENTRIES
