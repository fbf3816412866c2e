"""The expiries of a hash, in each of their forms."""

import tracemalloc
from functools import cache
from itertools import count, permutations
from operator import methodcaller
from random import Random

import pytest

from shoal.node.dataset.structures import field_expiries
from shoal.node.implementation import IS_COMPILED
from tests.unit.allocations import traced

if IS_COMPILED:
    from shoal.node.dataset.native.expiry_table import FieldExpiries
else:
    FieldExpiries = field_expiries.FieldExpiries

compiled_only = pytest.mark.skipif(not IS_COMPILED, reason="tests the compiled forms")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("kind", dict.fromkeys([FieldExpiries, field_expiries.FieldExpiries]))
def test_copies_that_change_at_random_match_their_models(monkeypatch, kind, seed):
    monkeypatch.setattr(field_expiries, "MAX_FIELDS_IN_ONE_HEAP", 8)
    monkeypatch.setattr(field_expiries, "PARTS", 4)
    random = Random(seed)
    copies, listed = [(kind(), {})], {}  # the time at which an index would list each
    for _ in range(800):
        expiries, model = random.choice(copies)
        field, at_ms, action = b"%d" % random.randrange(30), random.randrange(40), random.random()
        if action < 0.05:
            copies = [*copies[-2:], (expiries.copy(), model.copy())]
            listed[copies[-1][0]] = copies[-1][0].next_ms() if model else 99
        elif action < 0.55:
            is_earlier = at_ms < min(model.values(), default=at_ms + 1)
            assert expiries.set(field, at_ms) or not is_earlier or at_ms >= listed.get(expiries, at_ms + 1)
            listed[expiries] = min(at_ms, listed.get(expiries, at_ms))
            model[field] = at_ms
        elif action < 0.75:
            assert expiries.discard(field) == (model.pop(field, None) is not None)
        elif action < 0.85:
            assert expiries.next_ms() == min(model.values(), default=None)
            listed[expiries] = min(model.values(), default=99)
            assert expiries.has_due(at_ms) == (listed[expiries] <= at_ms)
        elif (earliest := min(model.values(), default=at_ms + 1)) <= at_ms:
            assert model.pop(expiries.pop_due(at_ms)) == earliest
        else:
            assert expiries.pop_due(at_ms) is None
        for expiries, model in copies:
            expiries.check()
            at = expiries.at
            assert (dict(at.items()), sorted(at.values())) == (model, sorted(model.values()))
            assert (len(at), bool(at), sorted(at)) == (len(model), bool(model), sorted(model))
            assert (at.get(field), field in at) == (model.get(field), field in model)
            assert expiries.count_due(at_ms) == sum(each <= at_ms for each in model.values())


@compiled_only
@pytest.mark.parametrize("seed", range(12))
def test_the_compiled_forms_answer_as_the_pure_one_does(seed):
    """The seeds leave the block for each reason: many names, a long one, or a late time."""
    random = Random(seed)
    names = [random.choice([b"%d", b"-%d", b"\xff\0%d", b"%60d"]) % n for n in range((3, 120, 700)[seed % 3])]
    names += [b"", b"x" * 255, *([b"x" * 256, b"x" * 900] if seed % 4 == 1 else [])]
    powers = [0, 8, 41, 47, *([48, 52, 53, 54, 62, 63] if seed % 4 == 2 else [])]
    times = [min(2**power + step, 2**63 - 1) for power in powers for step in (-1, 0, 1)]
    twins = [(FieldExpiries(), field_expiries.FieldExpiries())]
    for step in range(3000):
        ours, pure = twins[-1] if random.random() < 0.8 else random.choice(twins)
        name, at_ms = random.choice(names), random.choice(times)
        calls = ("set", name, at_ms), ("discard", name), ("pop_due", at_ms), ("has_due", at_ms), ("next",)
        (call,) = random.choices(calls, [9 if step < 1500 else 0.5, 1, 2, 1, 1])
        assert methodcaller(*call)(ours) == methodcaller(*call)(pure), (step, call)
        assert (ours.at.get(name), ours.next_ms()) == (pure.at.get(name), pure.next_ms())
        if step % 150 == 0:
            twins = [*twins[-2:], (ours.copy(), pure.copy())]
            for ours, pure in twins:
                ours.check()
                assert (ours.at, ours.count_due(at_ms)) == (pure.at, pure.count_due(at_ms))


@compiled_only
@pytest.mark.parametrize("times", [(5, 5), (5, 6), (6, 5)])
def test_names_with_the_same_hash_keep_their_own_expiries(times):
    for first, second in permutations(colliding_names()):
        expiries = FieldExpiries([(b"too long for the block" * 20, 9), (first, times[0])])
        assert second not in expiries.at and not expiries.discard(second)
        expiries.set(second, times[1])
        for name, other, other_ms in ((first, second, times[1]), (second, first, times[0])):
            copy = expiries.copy()
            copy.set(name, 7)
            assert (copy.at[name], copy.at[other]) == (7, other_ms)
            assert copy.discard(name) and (copy.at.get(name), copy.at[other]) == (None, other_ms)
            copy.check()


@cache
def colliding_names():
    """The trees use the top 31 bits of Python's hash."""
    seen = {}
    for name in map(b"field:%09d".__mod__, count()):
        if (other := seen.setdefault(hash(name) >> 33, name)) != name:
            return name, other
    raise AssertionError


def test_a_copy_of_many_expiries_and_its_first_change_allocate_little():
    expiries = FieldExpiries()
    for number in range(20_000):
        expiries.set(b"%d" % number, number)
    with traced():
        expiries.copy().set(b"new", 5)
        _, peak = tracemalloc.get_traced_memory()
    assert peak < 50_000
