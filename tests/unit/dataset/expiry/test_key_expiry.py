"""Expiries and access times are stored per group of slots, so no single table grows with the dataset."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from random import Random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.expiry import key_expiry as expiries
from shoal.node.dataset.expiry.key_expiry import GROUP_SHIFT, ORDER_LIMIT, ExpiryIndex
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.keyspace_state import Replaying
from shoal.node.dataset.structures import expiry_heap
from shoal.node.dataset.structures.lfu import LfuSettings
from shoal.node.implementation import IS_COMPILED

KEYS = 20_000
NOW_MS = 1_700_000_000_000


@pytest.mark.slow
@pytest.mark.skipif(IS_COMPILED, reason="the compiled store has no Python containers")
@pytest.mark.parametrize("is_lfu", [False, True])
def test_no_container_of_a_database_holds_more_than_its_share_of_the_keys(is_lfu: bool) -> None:
    keyspace = Keyspace(1)
    keyspace.now_ms = NOW_MS
    database = keyspace.databases[0]
    keys = [b"key:%d" % number for number in range(KEYS)]
    for seconds in (100, 50, 200):
        for key in keys:
            database.set(key, b"value")
            database.set_expiry(key, NOW_MS + seconds * 1000)
    keyspace.set_lfu(LfuSettings(Random(1)) if is_lfu else None)
    database.set_strings(keys[:100], keys[:100])
    assert len(database) == KEYS
    assert database.store.expiry_count == KEYS - 100
    sizes = [len(part) for part in containers(database.store)]
    assert max(size for size in sizes if size != SLOT_COUNT) <= ORDER_LIMIT < KEYS / 5


def containers(root: object) -> Iterator[dict[object, object] | list[object]]:
    """Yield every dict and list that is reachable from an object, except through classes and keyspaces."""
    seen, waiting = {id(root)}, [root]
    while waiting:
        found = waiting.pop()
        if isinstance(found, dict | list):
            yield found
        if isinstance(found, type | Keyspace):
            continue
        for referent in gc.get_referents(found):
            if id(referent) not in seen and not isinstance(referent, bytes | int | str):
                seen.add(id(referent))
                waiting.append(referent)


KEY = st.integers(0, 30).map(lambda number: b"key:%d" % number)
SLOTS = (0, 1, 32, 5000)
"""The first two share their tables."""
TIMES = st.integers(0, 30)


class ExpiriesChanges(RuleBasedStateMachine):
    """Sets, changes and removes expiries, and checks that the index always finds the earliest.

    The limits for stale entries are low, so that heaps are rebuilt within a few steps.
    """

    def __init__(self) -> None:
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.patch.setattr(expiry_heap, "SLACK", 2)
        self.patch.setattr(expiries, "ORDER_LIMIT", len(SLOTS) + 1)
        self.expiries = ExpiryIndex()
        self.model: dict[tuple[int, bytes], int] = {}

    def teardown(self) -> None:
        self.patch.undo()

    @rule(slot=st.sampled_from(SLOTS), key=KEY, at_ms=TIMES)
    def set(self, slot: int, key: bytes, at_ms: int) -> None:
        key = b"%d %b" % (slot, key)
        self.expiries.set(slot, key, at_ms)
        self.model[slot, key] = at_ms

    @rule(slot=st.sampled_from(SLOTS), expiry_times=st.lists(TIMES, max_size=30))
    def set_again_and_again(self, slot: int, expiry_times: list[int]) -> None:
        for at_ms in expiry_times:
            self.set(slot, b"the same", at_ms)

    @rule(slot=st.sampled_from(SLOTS), key=KEY)
    def discard(self, slot: int, key: bytes) -> None:
        key = b"%d %b" % (slot, key)
        self.expiries.discard(slot, key)
        self.model.pop((slot, key), None)

    @rule(slot=st.sampled_from(SLOTS))
    def release_group(self, slot: int) -> None:
        """As when the last key of a group of slots is deleted."""
        for other, key in [at for at in self.model if at[0] >> GROUP_SHIFT == slot >> GROUP_SHIFT]:
            self.expiries.discard(other, key)
            del self.model[other, key]
        assert self.expiries.heaps[slot >> GROUP_SHIFT] is None

    @rule(now_ms=TIMES, count=st.integers(1, 9))
    def pop_due(self, now_ms: int, count: int) -> None:
        for _ in range(count):
            soonest = min(self.model.values(), default=now_ms + 1)
            key = self.expiries.pop_due(now_ms)
            assert (key is not None) == (soonest <= now_ms)
            if key is not None:
                assert self.model.pop((int(key.split()[0]), key)) == soonest

    @rule(until_ms=TIMES)
    def next(self, until_ms: int) -> None:
        found = self.expiries.next(until_ms)
        soonest = min(self.model.values(), default=until_ms + 1)
        assert (None if found is None else found[0]) == (soonest if soonest <= until_ms else None)

    @invariant()
    def matches_the_model(self) -> None:
        expiries, expiry_times = self.expiries, {key: at_ms for (_, key), at_ms in self.model.items()}
        expiries.check()
        assert expiries.count == len(expiry_times)
        assert sorted(expiries) == sorted(expiry_times)
        assert sorted(expiries.values()) == sorted(expiry_times.values())
        assert all(expiries.group_table(slot)[key] == at_ms for (slot, key), at_ms in self.model.items())
        assert {*expiries.random_keys(Random(1), 3)} <= expiry_times.keys()
        assert {*expiries.random_keys(Random(1), len(expiry_times))} == expiry_times.keys()


TestExpiriesChanges = pytest.mark.slow(ExpiriesChanges.TestCase)
TestExpiriesChanges.settings = settings(stateful_step_count=30)


def test_ever_earlier_expiries_do_not_grow_the_heaps_without_bound() -> None:
    expiries = ExpiryIndex()
    for at_ms in range(20 * ORDER_LIMIT, 0, -1):
        key = b"key:%d" % (at_ms % 100)
        expiries.set(key_slot(key), key, at_ms)
    assert max(len(part) for part in containers(expiries)) <= ORDER_LIMIT
    assert [expiries.pop_due(1000) for _ in range(101)] == [
        *(b"key:%d" % (n % 100) for n in range(1, 101)),
        None,
    ]


def test_sampling_skips_stale_entries() -> None:
    expiries = ExpiryIndex()
    for number in range(2000):
        expiries.set(0, b"key:%d" % number, NOW_MS + number)
    for number in range(1999):
        expiries.discard(0, b"key:%d" % number)
    assert expiries.random_keys(Random(1), 1) == [b"key:1999"]
    assert ExpiryIndex().random_keys(Random(1), 5) == []


def test_a_refilled_slot_tracks_expiry_and_last_access_again() -> None:
    keyspace = Keyspace(1)
    keyspace.now_ms = keyspace.steady_ms = NOW_MS
    database = keyspace.databases[0]
    for at_ms in (NOW_MS + 5, NOW_MS + 7):
        database.set(b"k", b"v")
        database.set_expiry(b"k", at_ms)
        assert database.expiry(b"k") == at_ms
        assert database.store.last_access(b"k")[0] == NOW_MS
        assert database.delete(b"k")
        assert database.store.expiry_count == 0
        assert database.expiry(b"k") is database.store.last_access(b"k") is None
    assert database.expire_due(10) == 0


def test_a_group_of_slots_shares_its_tables_and_frees_them_with_its_last_key() -> None:
    keyspace = Keyspace(1)
    keyspace.now_ms = NOW_MS
    database = keyspace.databases[0]
    keys = [key for number in range(9999) if key_slot(key := b"key:%d" % number) >> GROUP_SHIFT == 7]
    assert len({key_slot(key) for key in keys}) > 5
    for key in keys:
        database.set(key, b"v")
    database.set_expiry(keys[0], NOW_MS + 1)
    for key in keys[1:]:
        assert database.expiry(key) is None
        database.set_expiry(key, NOW_MS + 1)
    assert [database.expiry(key) for key in keys] == [NOW_MS + 1] * len(keys)
    keyspace.now_ms += 1
    assert database.expire_due(len(keys) + 1) == len(keys)
    assert not list(database.occupied_slots())
    database.store.check()
    database.set(keys[1], b"w")
    assert (database.expiry(keys[1]), database.store.next_expiry()) == (None, None)


def test_keepttl_on_an_expired_key_creates_a_key_without_expiry() -> None:
    keyspace = Keyspace(1)
    keyspace.now_ms = NOW_MS
    database = keyspace.databases[0]
    database.set(b"k", b"v")
    database.set_expiry(b"k", NOW_MS)
    database.set(b"k", b"w", keep_expiry=True)
    assert (database.peek(b"k"), database.expiry(b"k"), keyspace.expired) == (b"w", None, 1)
    assert len(database) == 1


def test_a_writable_replica_deletes_only_its_own_expired_keys() -> None:
    keyspace = Keyspace(1)
    keyspace.now_ms, keyspace.owns_expiry = NOW_MS, False
    database = keyspace.databases[0]
    with Replaying(keyspace):
        database.set_until(b"replicated", b"v", NOW_MS + 1)
    database.set_until(b"later", b"v", NOW_MS + 2)
    for key in (b"expired", b"persisted", b"deleted"):
        database.set_until(key, b"v", NOW_MS + 1)
    database.set_expiry(b"persisted", None)
    database.delete(b"deleted")

    keyspace.now_ms += 1
    keyspace.expire_local_keys(10)
    assert sorted(database.keys()) == [b"later", b"persisted", b"replicated"]
    assert list(keyspace.local_expiries) == [(0, b"later")]


def test_a_writable_replica_keeps_a_key_that_its_primary_has_overwritten() -> None:
    """The primary's next command may still extend the key's life."""
    keyspace = Keyspace(1)
    keyspace.now_ms = NOW_MS
    keyspace.owns_expiry = False
    database = keyspace.databases[0]
    database.set_until(b"key", b"local", NOW_MS + 5)
    with Replaying(keyspace):
        database.set_until(b"key", b"replicated", NOW_MS + 1)

    keyspace.now_ms += 10
    keyspace.expire_local_keys(10)
    with Replaying(keyspace):
        assert database.peek(b"key") == b"replicated"
    assert not keyspace.local_expiries
