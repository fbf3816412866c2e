"""A cached plan gives the answer of a new one, whatever has changed since it was made."""

from __future__ import annotations

import shlex

import pytest

from shoal.node.modules.search import aggregate_plan
from tests.differential.twin import Ours
from tests.modules.harness import Pair, ask, replies
from tests.modules.search.comparison import same_values

SHAPES = [
    "FT.AGGREGATE shop $w GROUPBY 1 @brand REDUCE SUM 1 @price AS sum SORTBY 2 @sum ASC",
    "FT.AGGREGATE shop $w GROUPBY 1 @size REDUCE MAX 1 @price AS most SORTBY 2 @most ASC",
    "FT.AGGREGATE shop $w FILTER @price>1 GROUPBY 0 REDUCE COUNT_DISTINCT 1 @price AS prices",
    "FT.SEARCH shop $w RETURN 2 price brand SORTBY price",
]
OWN_SHAPES = [
    "FT.AGGREGATE shop $w APPLY @brand AS sorted LOAD 1 @brand FILTER @price>1 LIMIT 0 3",
    "FT.AGGREGATE shop $w GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @price 1 REDUCE QUANTILE 2 @price 0.5",
]
SCHEMA = "SCHEMA title TEXT price NUMERIC SORTABLE"
DOCUMENTS = "; ".join(
    f"HSET item:{n} title {title} brand B{n % 2} maker m{n % 3} size {n // 4} price {2**n}"
    for n, title in enumerate(["shoe", "boot", "hat"] * 3)
)
CHANGES = [
    f"FT.CREATE first {SCHEMA} brand TAG SORTABLE; FT.ALIASADD shop first",
    "FT.ALTER first SCHEMA ADD size NUMERIC SORTABLE",
    "FT.SYNUPDATE first feet shoe boot",
    f"FT.CREATE second {SCHEMA} maker AS brand TAG; FT.ALIASUPDATE shop second",
    f"FT.DROPINDEX second; FT.CREATE second {SCHEMA} brand TAG; FT.ALIASADD shop second",
    "FT.ALIASUPDATE shop first",
]
OWN_CHANGES = [
    "ACL SETUSER ann on nopass +@all ~item:[0-4]; AUTH ann x",
    "ACL SETUSER ann ~*; DEL item:6",
    "AUTH default x; DEL item:7",
    "SELECT 1; HSET item:1 title shoe brand other size 7 price 9",
    "SWAPDB 0 1",
    "CONFIG SET search-max-aggregate-results 1",
    "FLUSHALL",
]
"""Redis Stack searches only database 0, and ignores the key patterns of users."""


def commands(lines):
    return [shlex.split(line) for line in lines.split(";")]


def queries(shapes, *more):
    endings = [("PARAMS", 2, "w", word, "DIALECT", 2, *more) for word in ("shoe", "hat")]
    return [(*shlex.split(shape), *ending) for shape in shapes for ending in endings]


@pytest.mark.peers
def test_repeated_shapes_follow_schemas_aliases_and_synonyms_as_in_redis(oracle):
    batch = []
    for change in CHANGES:
        # Redis indexes only new writes at once.
        batch += [*commands(f"{change}; {DOCUMENTS}"), *queries(SHAPES)]
    Pair(oracle, same_values).check(batch)


def test_repeated_shapes_get_the_replies_of_uncached_ones_after_each_change():
    cached, uncached = Ours(), Ours()
    too_long_to_cache = ["WITHCOUNT"] * 101
    previous = None
    for change in [DOCUMENTS, *CHANGES, *OWN_CHANGES]:
        assert replies(cached, commands(change)) == replies(uncached, commands(change))
        found = replies(cached, queries(SHAPES + OWN_SHAPES))
        assert found == replies(uncached, queries(SHAPES + OWN_SHAPES, *too_long_to_cache)), change
        assert found != previous, change
        previous = found


def test_two_cursors_of_one_shape_keep_their_own_groups():
    server = Ours()
    replies(server, commands(f"{CHANGES[0]}; {DOCUMENTS}"))
    shape = "FT.AGGREGATE shop $w GROUPBY 1 @price WITHCURSOR COUNT 2"
    cursors = [ask(server, *query)[1] for query in queries([shape])]
    pages = [ask(server, "FT.CURSOR", "READ", "shop", cursor)[0] for cursor in cursors]
    assert pages == [[3, [b"price", b"64"]], [3, [b"price", b"256"]]]


def test_a_shape_keeps_the_plans_of_only_a_few_indexes():
    server = Ours()
    for number in range(2 * aggregate_plan.MAX_PLANS_PER_SHAPE):
        replies(server, commands(f"FT.CREATE {number} {SCHEMA}; FT.AGGREGATE {number} * LIMIT 0 7"))
    options, _ = aggregate_plan.options_of((b"LIMIT", b"0", b"7"))
    assert len(options.plans) == aggregate_plan.MAX_PLANS_PER_SHAPE
