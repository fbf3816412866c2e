"""A consistent snapshot without fork: the keyspace is written in slices while writes continue.

The problem: a save takes seconds and runs between commands. A key may change, disappear or be renamed before
the iterator reaches it, or reappear under another name afterwards. The result would be a state that never
existed. Replaying later commands on top of it would apply some changes twice.

The rule: a key that is not written yet is written just before its first change, and never again. So every key
has the value that it had at the start, and keys created later are left out.

The cases:
- A change in a slot that the iterator has not reached: the old value, if any, is written and the key is
  marked. The iterator later skips marked keys.
- A change in the current slot: `_rest` holds the keys left to write. A key in it is written and removed. Any
  other key is already written or new.
- A change to a large value: writing it all at once would stall the node. The iterator keeps the object and
  writes it in pieces. A command checks `holds` and modifies a copy, which replaces the original in the
  keyspace. Copying only moves pointers and costs 2% of encoding. The key may be renamed or deleted meanwhile.
- FLUSHALL installs new tables. The iterator continues with the old ones.
- SWAPDB moves tables to another database. The iterator tracks tables by identity and writes them under their
  original index.

Why it ends: the non-empty slots are listed at the start, and each is visited once. An expired key that has
not been deleted is written with its expiry, like any other.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from shoal.cluster.slots import SLOT_COUNT
from shoal.node.dataset.database import Database
from shoal.node.dataset.eviction.last_access import NO_ACCESS_INFO, AccessInfo, access_info
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.slot_tables import SlotTable, SlotTables
from shoal.node.dataset.types.values import Value, parts_of

SHORT_BYTES = 1024
MAX_KEYS_AHEAD = 512
"""Short strings that are about to change are written in batches of this size, which is faster."""

MAX_KEYS_PER_BATCH = 128
"""The batch size for the keys of one slot. In most datasets, a slot holds fewer."""

LARGE_VALUE_ELEMENTS = 4096
"""Larger containers are written in pieces, so that one value does not overrun a slice."""

_REACHED: dict[bytes, None] = {}
"""Replaces the marks of a slot that the iterator has reached or will not visit."""


class Sink(Protocol):
    """Receives the keys of a snapshot."""

    def add_short_strings(
        self, database: int, keys: Mapping[bytes, Value], expires: Mapping[bytes, int]
    ) -> int:
        """Write all keys and return their size, or write none and return 0.

        A sink accepts at most short strings that are not in `expires`. It may always decline.
        """

    def add(self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo) -> int:
        """Write a key now, since its value may change next. Returns its size in bytes."""

    def add_in_pieces(
        self, database: int, key: bytes, value: Value, expiry_ms: int | None, access: AccessInfo
    ) -> Iterator[int]:
        """Write a key one piece per step, yielding sizes. Other keys may be added between steps."""


class _LargeValue:
    """A value that is written in pieces."""

    __slots__ = ("key", "pieces", "value")

    def __init__(self, key: bytes, value: Value, pieces: Iterator[int]) -> None:
        self.key: bytes | None = key
        """None once the key has changed."""
        self.value = value
        self.pieces = pieces


class _DatabaseCursor:
    """The iterator's progress through one database."""

    def __init__(self, database: Database, slots: Iterable[int] | None) -> None:
        self.index = database.index
        self.tables = database.tables
        wanted = reversed(range(SLOT_COUNT)) if slots is None else sorted(slots, reverse=True)
        self.slots_left = [slot for slot in wanted if self.tables[slot]]
        self.keys = (
            len(database) if slots is None else sum(len(self.tables[slot]) for slot in self.slots_left)
        )
        self.marked: list[dict[bytes, None] | None] = [_REACHED] * SLOT_COUNT
        """The changed keys of each slot not reached yet, or None. A dict is half the size of a set."""
        for slot in self.slots_left:
            self.marked[slot] = None
        self.ahead: dict[bytes, Value] = {}
        """The old values of changed short strings, to be written with the next slice."""

    def ahead_bytes(self) -> int:
        return sum(len(key) + len(value) for key, value in self.ahead.items() if type(value) is bytes)


class SnapshotIterator:
    """Writes all slots, or the given ones, to a sink. It observes changes until it is done."""

    def __init__(self, keyspace: Keyspace, sink: Sink, slots: Iterable[int] | None = None) -> None:
        self.done = False
        self.keys_written = 0
        self._copied = 0
        self._keyspace = keyspace
        self._sink = sink
        chosen = None if slots is None else frozenset(slots)
        cursors = [_DatabaseCursor(database, chosen) for database in keyspace.databases if len(database)]
        self.total = sum(cursor.keys for cursor in cursors)
        self._cursors = {id(cursor.tables): cursor for cursor in cursors}
        self._waiting = cursors[::-1]
        self._current: _DatabaseCursor | None = None
        self._current_slot = -1
        self._rest: dict[bytes, Value] = {}
        self._large: _LargeValue | None = None
        """The large value that is being written."""
        self._kept: list[_LargeValue] = []
        """Large values that were about to change. They are written next."""
        self._held: dict[int, Value] = {}
        """The large values whose keys have changed, by `id`. See `holds`."""
        keyspace.snapshots.append(self)

    @property
    def copied(self) -> int:
        """Bytes that were written early because their keys were about to change."""
        return self._copied + sum(cursor.ahead_bytes() for cursor in self._cursors.values())

    def step(self, budget: int) -> bool:
        """Write about `budget` bytes. Returns True when the snapshot is complete."""
        spent = 0
        for cursor in self._cursors.values():
            if cursor.ahead:
                self._write_ahead(cursor)
        while spent < budget and not self.done:
            if self._large is not None:
                spent += self._write_piece(self._large)
            elif self._kept:
                self._large = self._kept.pop()
            elif self._current is not None and self._rest:
                spent += self._write_rest(self._current, budget - spent)
            elif not self._enter_next_slot():
                self.stop()
        return self.done

    def stop(self) -> None:
        """Detach from the keyspace, finished or not."""
        if not self.done:
            self.done = True
            self._keyspace.snapshots.remove(self)
            self._cursors, self._waiting, self._rest, self._current = {}, [], {}, None
            self._large, self._kept, self._held = None, [], {}

    def holds(self, value: Value) -> bool:
        """Whether the snapshot still needs this object, so that it must not be modified."""
        return id(value) in self._held

    def before_change(self, database: SlotTables, slot: int, key: bytes) -> None:
        """Preserve a key's old value before its first change."""
        cursor = self._cursors.get(id(database.tables))
        if cursor is None:
            return
        marked = cursor.marked[slot]
        if marked is not _REACHED:
            if marked is None:
                cursor.marked[slot] = {key: None}
            elif key in marked:
                return
            else:
                marked[key] = None
            value = cursor.tables[slot].get(key)
            if value is not None:
                self._preserve(cursor, slot, key, value)
        elif cursor is self._current and slot == self._current_slot:
            if key in self._rest:
                self._preserve(cursor, slot, key, self._rest.pop(key))
            elif self._large is not None and key == self._large.key:
                self._hold(self._large)

    def _preserve(self, cursor: _DatabaseCursor, slot: int, key: bytes, value: Value) -> None:
        """Write a key early. Short strings are immutable, so they can wait for a batch."""
        self.keys_written += 1
        if (
            type(value) is bytes
            and len(value) < SHORT_BYTES
            and key not in cursor.tables[slot].expires
            and not self._keyspace.saves_access_info
        ):
            ahead = cursor.ahead
            ahead[key] = value
            if len(ahead) >= MAX_KEYS_AHEAD:
                self._write_ahead(cursor)
        elif _is_large(value):
            large = self._begin_large(cursor, slot, key, value)
            self._kept.append(large)
            self._hold(large)
        else:
            self._write(cursor, slot, key, value)

    def _begin_large(self, cursor: _DatabaseCursor, slot: int, key: bytes, value: Value) -> _LargeValue:
        table = cursor.tables[slot]
        access = self._access_info(table, key)
        pieces = self._sink.add_in_pieces(cursor.index, key, value, table.expires.get(key), access)
        return _LargeValue(key, value, pieces)

    def _hold(self, large: _LargeValue) -> None:
        """Keep the value and stop tracking its key."""
        large.key = None
        self._held[id(large.value)] = large.value

    def _write(self, cursor: _DatabaseCursor, slot: int, key: bytes, value: Value) -> None:
        table = cursor.tables[slot]
        access = self._access_info(table, key)
        expiry_ms = table.expires.get(key)
        self._copied += self._sink.add(cursor.index, key, value, expiry_ms, access)

    def _write_ahead(self, cursor: _DatabaseCursor) -> None:
        ahead, cursor.ahead = cursor.ahead, {}
        size = self._sink.add_short_strings(cursor.index, ahead, {})
        if not size:
            size = sum(self._sink.add(cursor.index, *entry, None, NO_ACCESS_INFO) for entry in ahead.items())
        self._copied += size

    def _access_info(self, table: SlotTable, key: bytes) -> AccessInfo:
        keyspace = self._keyspace
        return (
            access_info(table.last_access, key, keyspace.steady_ms)
            if keyspace.saves_access_info
            else NO_ACCESS_INFO
        )

    def _write_rest(self, cursor: _DatabaseCursor, budget: int) -> int:
        """Write keys of the current slot until the budget is spent or a large value starts."""
        spent = 0
        while self._rest and spent < budget and self._large is None:
            batch = self._take_batch()
            size = 0
            if not self._keyspace.saves_access_info:
                expires = cursor.tables[self._current_slot].expires
                size = self._sink.add_short_strings(cursor.index, batch, expires)
                self.keys_written += len(batch) if size else 0
            spent += size or self._write_each(cursor, batch, budget - spent)
        return spent

    def _take_batch(self) -> dict[bytes, Value]:
        """Remove and return the next batch of the current slot."""
        rest = self._rest
        if len(rest) <= MAX_KEYS_PER_BATCH:
            self._rest = {}
            return rest
        return dict([rest.popitem() for _ in range(MAX_KEYS_PER_BATCH)])

    def _write_each(self, cursor: _DatabaseCursor, batch: dict[bytes, Value], budget: int) -> int:
        """Write keys one by one. Those over the budget or after a large value return to `_rest`."""
        table = cursor.tables[self._current_slot]
        add, expiry_of, saves_access = self._sink.add, table.expires.get, self._keyspace.saves_access_info
        spent, before = 0, len(batch)
        while batch and spent < budget:
            key, value = batch.popitem()
            if type(value) is not bytes and _is_large(value):
                self._large = self._begin_large(cursor, self._current_slot, key, value)
                break
            access = self._access_info(table, key) if saves_access else NO_ACCESS_INFO
            spent += add(cursor.index, key, value, expiry_of(key), access)
        self.keys_written += before - len(batch)
        self._rest.update(batch)
        return spent

    def _write_piece(self, large: _LargeValue) -> int:
        size = next(large.pieces, None)
        if size is None:
            self._large = None
            self._held.pop(id(large.value), None)
            return 0
        if large.key is None:
            self._copied += size
        return size

    def _enter_next_slot(self) -> bool:
        """Fill `_rest` with the next slot's unmarked keys. Returns False if no slot is left.

        Copying a slot's table takes 30 ns per key. That matters only if one hash tag holds most keys.
        """
        while self._current is None or not self._current.slots_left:
            if not self._waiting:
                return False
            self._current = self._waiting.pop()
        cursor = self._current
        slot = self._current_slot = cursor.slots_left.pop()
        self._rest = cursor.tables[slot].copy()
        for key in cursor.marked[slot] or ():
            self._rest.pop(key, None)
        cursor.marked[slot] = _REACHED
        return True


def _is_large(value: Value) -> bool:
    return parts_of(value) > LARGE_VALUE_ELEMENTS
