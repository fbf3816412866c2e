"""Small and wide tables: dict behavior, cursors that survive changes, and uniform sampling."""

from __future__ import annotations

from collections import Counter
from itertools import chain
from random import Random
from sys import getsizeof

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from shoal.node.dataset.structures.extendible_hashing import JOIN_THRESHOLD, MAX_BUCKET_SIZE, Directory
from shoal.node.dataset.structures.table import MAX_DICT_SIZE, Table
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, new_hash
from shoal.node.dataset.types.pure_hashes import WideExpiringHash, WideHash
from shoal.node.dataset.types.pure_sets import WideSet
from shoal.node.dataset.types.values import SetValue, copy_value
from tests.unit.dataset.limits import pure_only

KINDS: list[type[Table[int]]] = [Table, SetValue]


def table_of(size: int, kind: type[Table[int]] = Table) -> Table[int]:
    table = kind()
    for number in range(size):
        table.put(b"%d" % number, 0)
    return table


class LargeTable(RuleBasedStateMachine):
    """Compares a table and its copies with dicts while it grows and shrinks by hundreds of keys.

    This uses the real limits. `test_table_changes.py` uses low ones and covers more states.
    """

    def __init__(self) -> None:
        super().__init__()
        self.copies: list[tuple[Table[int], dict[bytes, int]]] = []

    @initialize(size=st.integers(0, 3 * MAX_DICT_SIZE))
    def begin(self, size: int) -> None:
        self.table: Table[int] = table_of(size)
        self.model = dict.fromkeys([b"%d" % number for number in range(size)], 0)

    @rule(start=st.integers(0, 4000), count=st.integers(1, 700), value=st.integers())
    def put(self, start: int, count: int, value: int) -> None:
        for number in range(start, start + count):
            self.table.put(b"%d" % number, value)
            self.model[b"%d" % number] = value

    @rule(start=st.integers(0, 4000), count=st.integers(1, 700), value=st.integers())
    def put_all(self, start: int, count: int, value: int) -> None:
        pairs = [(b"%d" % number, value) for number in range(start, start + count)]
        self.table.put_all(pairs)
        self.model.update(pairs)

    @rule(start=st.integers(0, 4000), count=st.integers(1, 700), value=st.integers())
    def exchange(self, start: int, count: int, value: int) -> None:
        for number in range(start, start + count):
            assert self.table.exchange(b"%d" % number, value) == self.model.get(b"%d" % number)
            self.model[b"%d" % number] = value

    @rule(start=st.integers(0, 4000), count=st.integers(1, 2000))
    def discard(self, start: int, count: int) -> None:
        for number in range(start, start + count):
            was_there = self.model.pop(b"%d" % number, None) is not None
            assert self.table.discard(b"%d" % number) is was_there

    @rule(count=st.integers(1, 2000))
    def discard_in_the_order_of_a_scan(self, count: int) -> None:
        cursor, keys = self.table.scan(0, count)
        for key in keys:
            self.table.discard(key)
            del self.model[key]
        assert cursor or not self.table

    @rule(seed=st.integers(0, 1 << 30), count=st.integers(1, 500))
    def pop_at_random(self, seed: int, count: int) -> None:
        rng = Random(seed)
        for _ in range(min(count, len(self.model))):
            del self.model[self.table.pop_random(rng)]

    @rule(switch_to_copy=st.booleans())
    def copy(self, switch_to_copy: bool) -> None:
        """One of the two is changed from now on, and the other must not be affected."""
        copied = self.table.copied()
        if switch_to_copy:
            self.table, copied = copied, self.table
        self.copies = [*self.copies[-1:], (copied, dict(self.model))]

    @invariant()
    def copies_stay_as_they_are(self) -> None:
        for copied, model in self.copies:
            assert copied == model
            copied.check()

    @invariant()
    def matches_the_model(self) -> None:
        if not hasattr(self, "table"):
            return
        table, model = self.table, self.model
        assert len(table) == len(model)
        assert bool(table) == bool(model)
        assert dict(table.items()) == table.copy() == dict(table) == model
        assert sorted(table) == sorted(table.keys()) == sorted(model)
        assert sorted(table.values()) == sorted(model.values())
        assert table == model
        assert b"none" not in table
        assert table.get(b"none", 7) == 7
        for key in list(model)[:20]:
            assert key in table
            assert table[key] == table.get(key) == model[key]
        table.check()


TestLargeTable = pytest.mark.slow(LargeTable.TestCase)
TestLargeTable.settings = settings(max_examples=60, stateful_step_count=15)


def test_a_bucket_is_joined_with_the_last_one_while_a_copy_shares_both() -> None:
    """The last bucket is removed, and must not be replaced by a copy of itself."""
    directory: Directory[int] = Directory(2)
    *_, bucket, neighbor = directory.buckets
    keys = [b"%d" % number for number in range(1000)]
    stay = [key for key in keys if directory[hash(key) >> directory.shift] is neighbor][:10]
    gone, *others = [key for key in keys if directory[hash(key) >> directory.shift] is bucket][
        :JOIN_THRESHOLD
    ]
    stay += others
    for key in (gone, *stay):
        directory[hash(key) >> directory.shift][key] = 0
    directory.size = len(stay) + 1
    copied = directory.copied()
    del directory.owned(bucket)[gone]
    directory.size -= 1
    directory.join_for(gone)
    directory.check()
    assert sorted(chain(*directory.buckets)) == sorted(stay)
    copied.check()
    assert sorted(chain(*copied.buckets)) == sorted([gone, *stay])


@pytest.mark.slow
@given(st.sampled_from(KINDS), st.integers(0, 1 << 30), st.integers(1, 300), st.sampled_from([0, 20, 200]))
def test_a_scan_returns_each_remaining_key_once_despite_changes(
    kind: type[Table[int]], seed: int, count: int, changes: int
) -> None:
    rng = Random(seed)
    table = table_of(3 * MAX_DICT_SIZE, kind)
    staying = set(rng.sample(list(table), 300))
    found: Counter[bytes] = Counter()
    cursor, rounds = 0, 0
    while True:
        cursor, keys = table.scan(cursor, count)
        found.update(keys)
        rounds += 1
        if cursor == 0:
            break
        for key in rng.sample(list(table), min(changes, len(table))):
            if key not in staying and rng.random() < 0.7:
                table.discard(key)
        for number in range(changes if rng.random() < 0.3 else 0):
            table.put(b"new %d %d" % (rounds, number), 0)
    assert staying <= found.keys()
    assert max(found[key] for key in staying) == 1
    if not changes:
        assert sorted(found) == sorted(table)
        surplus = 0 if isinstance(table, Table) else 2  # a compiled scan ends with a whole range of hashes
        assert rounds >= len(table) // (count + surplus)


def test_a_scan_returns_the_requested_count() -> None:
    table = table_of(5 * MAX_DICT_SIZE)
    for count in (1, 10, 1000):
        cursor, keys = table.scan(0, count)
        assert len(keys) == count
        assert cursor


@pytest.mark.parametrize("cursor", [(1 << 48) - 1, 1 << 48, (1 << 64) - 1])
@pytest.mark.parametrize("kind", KINDS)
def test_an_invalid_cursor_ends_the_scan(kind: type[Table[int]], cursor: int) -> None:
    table = table_of(5 * MAX_DICT_SIZE, kind)
    assert table.scan(cursor, 10) == (0, [])


@pytest.mark.slow
@pytest.mark.parametrize("left", [1, 3, 2 * JOIN_THRESHOLD, MAX_BUCKET_SIZE, 2 * MAX_DICT_SIZE])
@pytest.mark.parametrize("kind", KINDS)
def test_sampling_stays_uniform_after_removals(kind: type[Table[int]], left: int) -> None:
    table = table_of(4 * MAX_DICT_SIZE, kind)
    while len(table) > left:
        _, keys = table.scan(0, len(table) - left)
        for key in keys[: len(table) - left]:
            table.discard(key)
    rng = Random(3)
    drawn = Counter(table.random_key(rng) for _ in range(200 * left))
    assert drawn.keys() == set(table)
    assert max(drawn.values()) < 200 + 6 * 200**0.5
    assert min(drawn.values()) > 200 - 6 * 200**0.5


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("size", [10, 3 * MAX_DICT_SIZE])
def test_random_pops_return_each_key_once(kind: type[Table[int]], size: int) -> None:
    table = table_of(size, kind)
    rng = Random(4)
    table.discard(b"7")
    table.put(b"late", 0)
    popped = [table.pop_random(rng) for _ in range(size)]
    assert not table
    assert sorted(popped) == sorted({b"%d" % number for number in range(size)} - {b"7"} | {b"late"})
    with pytest.raises(IndexError):
        table.pop_random(rng)


@pytest.mark.slow
def test_a_wide_table_takes_less_memory_than_a_dict() -> None:
    size = 100_000
    wide = table_of(size)
    plain = {b"%d" % number: 0 for number in range(size)}
    assert 0.5 * getsizeof(plain) < getsizeof(wide) < getsizeof(plain)
    for number in range(size - 1):
        wide.discard(b"%d" % number)
    assert getsizeof(wide) < 10_000


@pure_only
def test_a_wide_hash_gains_field_expiry_in_place() -> None:
    value = new_hash()
    fields = [b"%d" % number for number in range(2 * MAX_DICT_SIZE)]
    value.put_pairs([word for field in fields for word in (field, b"v" + field)])
    assert type(value) is WideHash
    other = value.copied()
    assert type(other) is WideHash
    assert other == value
    expiring = value.expiring()
    assert expiring is value  # type: ignore[comparison-overlap]
    assert type(expiring) is WideExpiringHash
    expiring.expiries.set(b"3", 1000)
    expiring.expiries.set(b"4", 2000)
    expiring.put(b"4", b"changed")
    again = expiring.copied()
    assert isinstance(again, ExpiringHash)
    assert again.expiries.at == {b"3": 1000}
    assert type(again.at_time(1000)) is WideHash
    assert len(again.at_time(1000)) == len(fields) - 1
    assert again.take_due(1000) == [b"3"]
    assert again.get(b"3") is None
    assert again[b"4"] == b"changed"
    assert sorted(again.pairs()) == sorted(again.items())
    assert sorted(again.contents()) == sorted(again.values())
    assert len(expiring) == len(fields)


@pure_only
def test_a_hash_that_expires_becomes_wide_as_well() -> None:
    value: HashValue = new_hash().expiring()
    for number in range(2 * MAX_DICT_SIZE):
        value.put(b"%d" % number, b"")
    assert type(value) is WideExpiringHash
    value.expiries.set(b"1", 5)
    assert value.discard(b"1")
    assert not value.expiries.at


@pure_only
def test_a_wide_set_is_built_at_once_and_copied_independently() -> None:
    value = SetValue.of(b"%d" % (number % 2000) for number in range(5000))
    assert type(value) is WideSet
    assert len(value) == 2000
    copied = copy_value(value)
    assert isinstance(copied, WideSet)
    copied.put(b"more", 0)
    assert b"more" not in value
    assert set(copied) - set(value) == {b"more"}
