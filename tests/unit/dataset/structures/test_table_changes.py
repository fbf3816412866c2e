"""Compares a table and its copies with dicts under random operations."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from shoal.node.dataset.structures.table import Table
from tests.unit.dataset.limits import HASHING, low_limits

KEYS = [b"%d" % number for number in range(200)]
STARTS = st.integers(0, len(KEYS) - 1)
COUNTS = st.one_of(st.integers(1, 3), st.integers(1, 120))


@pytest.fixture(autouse=True, scope="module")
def limits() -> Iterator[None]:
    with low_limits():
        yield


def some(start: int, count: int) -> list[bytes]:
    """Return `count` consecutive keys, wrapping around."""
    return [*KEYS, *KEYS][start : start + count]


class TableChanges(RuleBasedStateMachine):
    """A table that grows and shrinks, and copies that share its buckets and must stay as they are."""

    def __init__(self) -> None:
        super().__init__()
        self.table: Table[int] = Table()
        self.model: dict[bytes, int] = {}
        self.copies: list[tuple[Table[int], dict[bytes, int]]] = []

    @initialize(secret=st.binary(max_size=2), size=st.integers(0, len(KEYS)))
    def begin(self, secret: bytes, size: int) -> None:
        HASHING.use_secret(secret)
        self.put_all(0, size, 0)

    @rule(start=STARTS, count=COUNTS, value=st.integers(1, 9))
    def put(self, start: int, count: int, value: int) -> None:
        for key in some(start, count):
            assert self.table.put(key, value) == (key not in self.model)
            self.model[key] = value

    @rule(start=STARTS, count=COUNTS, value=st.integers(1, 9))
    def put_all(self, start: int, count: int, value: int) -> None:
        pairs = dict.fromkeys(some(start, count), value)
        self.table.put_all(pairs.items())
        self.model.update(pairs)

    @rule(start=STARTS, count=COUNTS, value=st.integers(1, 9))
    def exchange(self, start: int, count: int, value: int) -> None:
        for key in some(start, count):
            assert self.table.exchange(key, value) == self.model.get(key)
            self.model[key] = value

    @rule(start=STARTS, count=COUNTS)
    def discard(self, start: int, count: int) -> None:
        for key in some(start, count):
            assert self.table.discard(key) == (self.model.pop(key, None) is not None)

    @rule(count=COUNTS)
    def discard_in_the_order_of_a_scan(self, count: int) -> None:
        """This empties one bucket after another."""
        for key in self.table.scan(0, count)[1]:
            assert self.table.discard(key)
            del self.model[key]

    @rule(seed=st.integers(0, 99), count=COUNTS)
    def pop_at_random(self, seed: int, count: int) -> None:
        rng = Random(seed)
        for _ in range(min(count, len(self.model))):
            del self.model[self.table.pop_random(rng)]

    @rule(switch_to_copy=st.booleans())
    def copy(self, switch_to_copy: bool) -> None:
        copied = self.table.copied()
        if switch_to_copy:
            self.table, copied = copied, self.table
        self.copies = [*self.copies[-2:], (copied, dict(self.model))]

    @invariant()
    def all_match_their_models(self) -> None:
        for table, model in [(self.table, self.model), *self.copies]:
            table.check()
            assert (len(table), bool(table)) == (len(model), bool(model))
            assert table == model
            assert sorted(table) == sorted(model)
            assert sorted(table.items()) == sorted(model.items())
            assert sorted(table.values()) == sorted(model.values())
            assert [table.get(key) for key in KEYS] == [model.get(key) for key in KEYS]
            assert sorted(key for key in KEYS if key in table) == sorted(model)


TestTableChanges = pytest.mark.slow(TableChanges.TestCase)
TestTableChanges.settings = settings(stateful_step_count=20)
