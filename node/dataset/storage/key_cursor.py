"""A snapshot's position in a key store.

There is no fork, so keys change while the snapshot runs. A key that is still to be delivered is taken just
before its first change, and skipped later. `snapshot.py` explains why that is consistent.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from shoal.node.dataset.expiry.key_expiry import ExpiryIndex
from shoal.node.dataset.keyspace_state import KeyspaceState
from shoal.node.dataset.storage.records import (
    FRAMING_BYTES,
    MAX_BATCH_BYTES,
    MAX_BATCH_KEYS,
    NO_ACCESS_INFO,
    SHORT_BYTES,
    AccessInfo,
    Record,
    StringBatch,
)
from shoal.node.dataset.structures.table import Table
from shoal.node.dataset.types.values import Value


class _Store(Protocol):
    """The part of `KeyStore` that a cursor uses."""

    keyspace: KeyspaceState
    tables: list[Table[Value]]
    expiries: ExpiryIndex
    cursors: list[KeyCursor]

    def last_access(self, key: bytes, /) -> tuple[int, int] | None: ...


class KeyCursor:
    """Delivers each key of some slots once, as it was when the cursor was opened.

    A key arrives in `strings`, in `early` or as the result of `advance`. A record refers to the live value,
    so it must be written before that value is modified.
    """

    def __init__(self, store: _Store, slots: Iterable[int]) -> None:
        self.strings = StringBatch()
        self.early: list[Record] = []
        """Keys that are about to change and do not fit in `strings`. The caller removes them."""
        self.skipped = 0
        """The number of keys that `advance` has passed because they had changed."""
        self._store = store
        occupied = filter(store.tables.__getitem__, sorted(slots, reverse=True))
        self._ahead: dict[int, dict[bytes, None] | None] = dict.fromkeys(occupied)
        """The slots to visit, the next one last, with their changed keys. A dict is smaller than a set."""
        self._slot = 0
        self._rest: dict[bytes, Value] = {}
        """What is left of the current slot."""
        self.size = sum(map(len, map(store.tables.__getitem__, self._ahead)))
        """The number of keys to deliver in all."""
        store.cursors.append(self)

    @property
    def is_done(self) -> bool:
        """Whether all slots were visited. `strings` may still hold keys."""
        return not (self._ahead or self._rest)

    def advance(self, budget: int) -> Record | None:
        """Fill `strings` up to about `budget` bytes. Returns the first key that does not belong there."""
        budget = min(budget, MAX_BATCH_BYTES)
        max_skipped = self.skipped + MAX_BATCH_KEYS  # ends a call that finds only changed keys
        record = None
        while record is None and self.strings.size < budget and self.skipped < max_skipped:
            if not self._rest:
                if not self._ahead:
                    break
                self._enter_next_slot()
            record = self._deliver(self._slot, self._rest, budget - self.strings.size)
        return record

    def _enter_next_slot(self) -> None:
        """Take the keys of the next slot, except those that have changed since the cursor was opened."""
        self._slot, changed = self._ahead.popitem()
        self._rest = self._store.tables[self._slot].copy()
        for key in changed or ():
            self._rest.pop(key, None)
            self.skipped += 1

    def take_strings(self) -> StringBatch:
        strings = self.strings
        self.strings = StringBatch()
        return strings

    def close(self) -> None:
        """Detach from the store. Call this once, done or not."""
        self._store.cursors.remove(self)

    def preserve(self, slot: int, key: bytes) -> bool:
        """Deliver a key that is about to change, unless it was delivered or is newer than the cursor.

        Returns whether the snapshot must write now: `early` has a record, or `strings` is full.
        """
        if slot in self._ahead:
            changed = self._ahead[slot] = self._ahead[slot] or {}
            value = None if key in changed else self._store.tables[slot].get(key)
            changed[key] = None
        else:
            # The current slot, or one that is done or was empty. Only the current one has keys left.
            value = self._rest.pop(key, None)
        if value is None:
            return False
        if record := self._deliver(slot, {key: value}, 1):  # a budget of 1 is enough for one key
            self.early.append(record)
            return True
        return len(self.strings.pairs) >= MAX_BATCH_KEYS or self.strings.size >= MAX_BATCH_BYTES

    def _deliver(self, slot: int, keys: dict[bytes, Value], budget: int) -> Record | None:
        """Move short strings to `strings` until the budget is spent. Stops at another key, and returns it."""
        expiries = self._store.expiries.group_table(slot)
        saves_access = self._store.keyspace.saves_access_info
        pairs = self.strings.pairs
        size = 0
        record = None
        while keys and size < budget:
            key, value = keys.popitem()
            if type(value) is not bytes or len(value) >= SHORT_BYTES or saves_access or key in expiries:
                record = key, value, expiries.get(key), self._access(key) if saves_access else NO_ACCESS_INFO
                break
            pairs.append((key, value))
            size += FRAMING_BYTES + len(key) + len(value)
        self.strings.size += size
        return record

    def _access(self, key: bytes) -> AccessInfo:
        """Return what a snapshot stores for eviction: the LFU counter if there is one, else the idle time."""
        keyspace = self._store.keyspace
        last_access = self._store.last_access(key)
        assert last_access is not None
        idle_ms = max(keyspace.steady_ms - last_access[0], 0)
        if keyspace.lfu_settings is None:
            return AccessInfo(idle_seconds=idle_ms // 1000)
        return AccessInfo(frequency=keyspace.lfu_settings.decayed(last_access[1], idle_ms))
