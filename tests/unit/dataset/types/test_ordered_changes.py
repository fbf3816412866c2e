"""Compares lists and sorted sets with plain models while they grow and shrink across their size limits."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from math import inf
from random import Random

import pytest

from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import LexEnd, LexRange, ScoreRange, SortedSet
from tests.unit.dataset.types.edge_values import INTEGERS, ODD_TEXTS
from tests.unit.dataset.types.list_model import act, check
from tests.unit.server.client import World

ODD_SCORES = [0.0, 1.0, -1.0, 239.0, 240.0, 0.1, 5e-324, 1e16 - 2, 1e16, inf, -inf, *map(float, INTEGERS)]


def mixed_text(number: int) -> bytes:
    if number % 3 == 0:
        return ODD_TEXTS[number // 3 % len(ODD_TEXTS)]
    return (b"%d" % number).ljust((0, 0, 0, 10, 64, 65, 384, 385)[number % 8], b"x")


TEXTS = {
    "integers": lambda number: b"%d" % number,
    "short": lambda number: b"%060d" % number,
    "long": lambda number: b"%0384d" % number,
    "mixed": mixed_text,
}
SCORES = {
    "equal": lambda rng: 0.0,
    "odd": lambda rng: rng.choice(ODD_SCORES),
    "distinct": lambda rng: rng.uniform(-1000, 1000),
}
SIZES = (3, 129, 260, 100, 4000, 2500, 600, 20, 0, 300)


@pytest.mark.slow
@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_a_list_and_its_copies_match_their_models(text) -> None:
    rng, value, model, copies = Random(1), ListValue(), [], []
    for size in (*SIZES, 9000):
        while missing := size - len(model):
            count, left = rng.randint(1, abs(missing)), rng.random() < 0.5
            act(
                ("push", left, count, text) if missing > 0 else (rng.choice(["pop", "take"]), left, count),
                value,
                model,
            )
        for name in ("insert", "set", "remove at"):
            copies.append((value.copied(), model.copy()))
            for _ in range(min(size, 200)):
                place = rng.random() ** 4
                act((name, place) if name == "remove at" else (name, place, text), value, model)
        act(("remove", rng.random(), rng.choice([0, 3, -3])), value, model)
        act(("trim", rng.random() / 9, 1 - rng.random() / 9), value, model)
    for copy, elements in [(value, model), *copies]:
        copy.check()
        check(copy, elements, rng)


@pytest.mark.slow
@pytest.mark.parametrize("score", SCORES.values(), ids=SCORES)
@pytest.mark.parametrize("text", TEXTS.values(), ids=TEXTS)
def test_a_sorted_set_and_its_copies_match_their_models(text, score) -> None:
    rng, value, model, copies = Random(1), SortedSet(), {}, []
    for size in SIZES:
        while len(model) < size:
            member, new = text(rng.randrange(3 * size)), score(rng)
            assert value.add(member, new) is (None if model.get(member) == new else member not in model)
            model[member] = new
        while len(model) > size:
            remove_some(value, model, rng.randint(1, len(model) - size), rng)
        copies.append((value.copied(), model.copy()))
    for copy, scores in copies:
        copy.check()
        compare(copy, scores, rng)


def in_order(model: dict[bytes, float]) -> list[tuple[float, bytes]]:
    return sorted(zip(model.values(), model, strict=True))


def remove_some(value: SortedSet, model: dict[bytes, float], count: int, rng: Random) -> None:
    members = [member for _, member in in_order(model)]
    match rng.choice(["discard", "pop", "range", "range"]):
        case "discard":
            for member in rng.sample(members, count):
                assert value.discard(member) and not value.discard(member)
                del model[member]
        case "pop":
            for highest in rng.choices([True, False], k=count):
                member = members.pop(-1 if highest else 0)
                assert value.pop(highest) == (member, model.pop(member))
        case "range":
            first = rng.randint(0, len(members) - count)
            value.remove(range(first, first + count)[:: rng.choice([1, -1])])
            for member in members[first : first + count]:
                del model[member]


def compare(value: SortedSet, model: dict[bytes, float], rng: Random) -> None:
    pairs = in_order(model)
    scores, members = [score for score, _ in pairs], [member for _, member in pairs]
    assert (list(value), list(reversed(value)), value.scores.copy()) == (pairs, pairs[::-1], model)
    assert [*map(value.rank, members)] == [*range(len(pairs))]
    assert (value.rank(b"missing"), value.scores.get(b"missing")) == (None, None)
    for _ in range(5 if pairs else 0):
        low, high = rng.choices(range(len(pairs)), k=2)
        low_open, high_open = rng.choices([True, False], k=2)
        first = (bisect_right if low_open else bisect_left)(scores, scores[low])
        stop = (bisect_left if high_open else bisect_right)(scores, scores[high])
        bounds = ScoreRange(scores[low], scores[high], low_open, high_open)
        assert value.ranks_of_scores(bounds) == range(first, stop)
        assert value.members_of_scores(bounds) == members[first:stop]
        assert value.at(range(low, high)[::-1]) == [pair[::-1] for pair in pairs[low:high][::-1]]
        if scores[0] == scores[-1]:
            ends = LexRange(LexEnd(members[low], low_open), LexEnd(members[high], high_open))
            assert value.ranks_of_members(ends) == range(low + low_open, high + 1 - high_open)


def test_a_scan_returns_every_member_that_stays_while_scores_and_other_members_change() -> None:
    rng, members = Random(1), [b"%d" % number for number in range(3000)]
    value = SortedSet.of(dict.fromkeys(members, 0.0))
    cursor, seen = value.scores.scan(0, 10)
    assert cursor
    while cursor:
        value.discard(members.pop())
        value.add(rng.randbytes(8), rng.random())
        value.add(rng.choice(members), rng.random())
        cursor, batch = value.scores.scan(cursor, 10)
        seen += batch
    assert set(seen) >= set(members)


@pytest.mark.slow
@pytest.mark.parametrize(("count", "width"), [(200, 8), (4096, 8), (4097, 8), (2, 300_000)])
def test_commands_agree_on_both_sides_of_the_limits_of_compiled_handlers(count: int, width: int) -> None:
    client, texts = World().client(), [str(number).rjust(width, "0") for number in range(count)]
    for number, text in enumerate(texts):
        assert (client("RPUSH", "list", text), client("ZADD", "sorted", number, text)) == (number + 1, 1)
    assert client("ZINCRBY", "sorted", "-0.5", texts[0]) == "-0.5"
    assert client("ZREVRANK", "sorted", texts[1]) == count - 2
    assert client("LINDEX", "list", -1) == texts[-1]
    assert client("LRANGE", "list", 0, -1) == client("ZRANGEBYSCORE", "sorted", "-inf", "+inf") == texts
    assert client("RPOP", "list", count) == client("ZPOPMAX", "sorted", count)[::2] == texts[::-1]
    assert client("DBSIZE") == 0
