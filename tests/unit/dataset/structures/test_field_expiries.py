"""The expiries of a hash, in one heap and in parts."""

import tracemalloc
from random import Random

import pytest

from shoal.node.implementation import IS_COMPILED
from tests.unit.allocations import traced

if IS_COMPILED:
    from shoal.node.dataset.native import field_expiries
else:
    from shoal.node.dataset.structures import field_expiries

FieldExpiries = field_expiries.FieldExpiries


@pytest.mark.parametrize("seed", range(5))
def test_copies_that_change_at_random_match_their_models(monkeypatch, seed):
    monkeypatch.setattr(field_expiries, "MAX_FIELDS_IN_ONE_HEAP", 8)
    monkeypatch.setattr(field_expiries, "PARTS", 4)
    random = Random(seed)
    copies, listed = [(FieldExpiries(), {})], {}  # the time at which an index would list each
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


def test_a_copy_of_many_expiries_and_its_first_change_allocate_little():
    expiries = FieldExpiries()
    for number in range(20_000):
        expiries.set(b"%d" % number, number)
    with traced():
        expiries.copy().set(b"new", 5)
        _, peak = tracemalloc.get_traced_memory()
    assert peak < 50_000
