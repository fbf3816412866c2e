"""Results that are built from other sets, at sizes on both sides of each change of method."""

from __future__ import annotations

from collections import Counter
from itertools import permutations
from random import Random

import pytest

from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue
from shoal.node.resp.replies import PairList
from tests.unit.commands.client import Client

AGGREGATES = {"SUM": sum, "MIN": min, "MAX": max}


def scores_of(rng: Random, size: int) -> dict[bytes, float]:
    names = [b"%0*d" % (90 * (number % 7 == 0), number) for number in rng.sample(range(1000), size)]
    return {name: float(rng.randrange(-20, 20)) for name in names}


def as_reply(scores: dict[bytes, float]) -> PairList:
    members = sorted(scores, key=lambda member: (scores[member], member))
    return PairList(members, [scores[member] for member in members])


def stored(client: Client, command: str) -> object:
    assert client(command) == client("ZCARD d")
    if value := client.call.db.read_as(b"d", SortedSet):
        value.check()
    return client("ZRANGE d 0 -1 WITHSCORES") or as_reply({})


@pytest.mark.parametrize("aggregate", AGGREGATES)
@pytest.mark.parametrize("sizes", [(0, 5, 9), (30, 900, 800), (900, 700, 40), (600, 700, 800)])
def test_algebra_matches_a_model(sizes: tuple[int, int, int], aggregate: str) -> None:
    rng, client, combine = Random(1), Client(), AGGREGATES[aggregate]
    a, b, c = scores_of(rng, sizes[0]), scores_of(rng, sizes[1]), dict.fromkeys(scores_of(rng, sizes[2]), 1.0)
    for key, value in ((b"a", SortedSet.of(a)), (b"b", SortedSet.of(b)), (b"c", SetValue.of(c))):
        if value:
            client.call.db.set(key, value)
    weighted, options = [(a, 2), (b, 1), (c, -3)], f"3 a b c WEIGHTS 2 1 -3 AGGREGATE {aggregate}"
    union = {name: combine(each[name] * by for each, by in weighted if name in each) for name in a | b | c}
    common = {name: union[name] for name in a.keys() & b.keys() & c.keys()}
    left = {name: b[name] for name in b.keys() - a.keys() - c.keys()}
    for name, words, model in (
        ("UNION", options, union),
        ("INTER", options, common),
        ("DIFF", "3 b a c", left),
    ):
        assert client(f"Z{name} {words} WITHSCORES") == as_reply(model)
        assert stored(client, f"Z{name}STORE d {words}") == as_reply(model)
    for limit in (0, 1, 17, 100, 5000):
        assert client(f"ZINTERCARD 3 a b c LIMIT {limit}") == min(len(common), limit or len(common))


@pytest.mark.parametrize(("first", "last"), [(0, 899), (1, 899), (300, 700), (800, 850), (5, 4)])
@pytest.mark.parametrize("order", ["", "REV"])
def test_a_stored_range_is_independent_of_its_source(first: int, last: int, order: str) -> None:
    client, scores = Client(), scores_of(Random(1), 900)
    client.call.db.set(b"z", SortedSet.of(scores))
    members = client(f"ZRANGE z {first} {last} {order}")
    expected = as_reply({member: scores[member] for member in members})
    assert stored(client, f"ZRANGESTORE d z {first} {last} {order}") == expected
    client("ZPOPMIN d 10")
    assert client("ZRANGE z 0 -1 WITHSCORES") == as_reply(scores)


@pytest.mark.parametrize(("size", "zero"), [(128, "0.0"), (129, "-0.0")])
def test_a_stored_result_keeps_minus_zero_only_if_it_is_large(size: int, zero: str) -> None:
    client = Client()
    client.call.db.set(b"z", SortedSet.of({b"%03d" % number: -0.0 for number in range(size)}))
    for command in ("ZRANGESTORE d z 0 -1", "ZUNIONSTORE d 1 z"):
        client(command)
        assert str(client("ZSCORE d 000")) == zero


def test_every_sample_of_distinct_members_is_equally_likely() -> None:
    rng, value = Random(1), SortedSet.of({b"a": 1, b"b": 2, b"c": 3, b"d": 4})
    samples = Counter(tuple(value.scores.random_keys(rng, 3)) for _ in range(4800))
    assert samples.keys() == set(permutations(value.scores, 3))
    assert all(140 < count < 260 for count in samples.values())
