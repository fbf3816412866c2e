"""One numbered database, and the methods through which commands read and write it.

A write has two steps:

1. Get the value with `for_change` or a typed variant and modify it, or call `set` or `delete`. These let
   snapshots in progress save the old value first.
2. Call `changed`. It triggers WATCH and keyspace events and counts the change. A command that skips it is not
   propagated.

Keys expire lazily on access and actively in `expire_due`. A primary deletes an expired key and propagates a
DEL. A replica only hides the key and waits for that DEL, so that both hold the same data.

The hot path computes the slot of an untagged key inline: calling `key_slot` would make a GET 10% slower.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Mapping, Sequence, Sized
from typing import TypeVar, cast

from shoal.cluster.slots import BRACE, key_slot
from shoal.node.dataset.expiry.field_expiry import for_changing, for_reading
from shoal.node.dataset.expiry.key_expiry import ExpiryIndex
from shoal.node.dataset.expiry_mode import ExpiryMode
from shoal.node.dataset.keyspace_state import KeyspaceState
from shoal.node.dataset.observers import Watcher
from shoal.node.dataset.slot_tables import (
    EMPTY_TABLE,
    GROUP_SHIFT,
    NO_EXPIRIES,
    TIMES_GROUPS,
    TIMES_SHIFT,
    SlotTable,
    SlotTables,
)
from shoal.node.dataset.structures.aliases import attribute_alias
from shoal.node.dataset.structures.lfu import LfuTable
from shoal.node.dataset.structures.table import MAX_DICT_SIZE
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, StringValue, Value, copy_value
from shoal.node.resp.replies import CommandError

WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
CONTENTS = ("tables", "group_counts", "last_access", "expires", "expiring_hashes")
"""The attributes that move to another database together with the keys."""

K = TypeVar("K", ListValue, SetValue, SortedSet, Stream)
L = TypeVar("L", bound=Value)


class Database(SlotTables):
    """The keys of one database, with their expiry, last access and watchers."""

    def __init__(self, keyspace: KeyspaceState, index: int) -> None:
        super().__init__()
        self.keyspace = keyspace
        self.index = index
        self.watchers: dict[bytes, list[Watcher]] = {}
        self._clear_times()

    def _clear_times(self) -> None:
        self.last_access: list[dict[bytes, int] | None] = [None] * TIMES_GROUPS
        self.expires = ExpiryIndex()
        self.expiring_hashes = ExpiryIndex()
        """The hashes with expiring fields, by their earliest expiry."""

    # --- reading -----------------------------------------------------------------------------------

    def read(self, key: bytes) -> Value | None:
        """Return the value, or None if missing or expired. Counts an access and a hit or miss."""
        keyspace = self.keyspace
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        value = table.get(key)
        if value is None or (table.expires and key in table.expires and self._check_expired(key, table)):
            self._count_miss(key)
            return None
        keyspace.hits += 1
        table.last_access[key] = keyspace.steady_ms
        return value

    def read_no_touch(self, key: bytes) -> Value | None:
        """Like `read`, but leaves the last access alone, as TYPE and EXISTS do."""
        value = self.peek(key)
        if value is None:
            self._count_miss(key)
        else:
            self.keyspace.hits += 1
        return value

    def _count_miss(self, key: bytes) -> None:
        keyspace = self.keyspace
        keyspace.misses += 1
        if keyspace.on_miss is not None:
            keyspace.on_miss(self.index, key)

    def peek(self, key: bytes) -> Value | None:
        """Like `read`, but counts no access, hit or miss."""
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        value = table.get(key)
        if value is None or (table.expires and key in table.expires and self._check_expired(key, table)):
            return None
        return value

    def peek_all(self, slot: int, keys: Sequence[bytes]) -> list[tuple[bytes, Value]]:
        """`peek` at several keys of one slot. Returns the existing keys with their values."""
        table = self.tables[slot]
        get, expires = table.get, table.expires
        return [
            (key, value)
            for key in keys
            if (value := get(key)) is not None and (key not in expires or not self._check_expired(key, table))
        ]

    def read_string(self, key: bytes) -> bytes | None:
        """Read a string as `bytes`. Like all typed reads, raises WRONGTYPE for another type.

        The common case is inlined because this is the hot path of GET.
        """
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        value = table.get(key)
        if type(value) is bytes and not (
            table.expires and key in table.expires and self._check_expired(key, table)
        ):
            keyspace = self.keyspace
            keyspace.hits += 1
            table.last_access[key] = keyspace.steady_ms
            return value
        value = self.read(key)
        if value is None or type(value) is bytes:
            return value
        if type(value) is bytearray:
            return bytes(value)
        raise CommandError(WRONG_TYPE)

    def view_string(self, key: bytes) -> StringValue | None:
        """Like `read_string`, but without copying. The caller must not keep or modify the result."""
        value = self.read(key)
        if value is None or type(value) is bytes or type(value) is bytearray:
            return value
        raise CommandError(WRONG_TYPE)

    def read_as(self, key: bytes, kind: type[K]) -> K | None:
        """`read` a value of the given type, or raise WRONGTYPE."""
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        value = table.get(key)
        if value is None or (table.expires and key in table.expires and self._check_expired(key, table)):
            self._count_miss(key)
            return None
        keyspace = self.keyspace
        keyspace.hits += 1
        table.last_access[key] = keyspace.steady_ms
        if type(value) is not kind and not isinstance(value, kind):
            raise CommandError(WRONG_TYPE)
        return value

    def read_hash(self, key: bytes) -> HashValue | None:
        value = self.read(key)
        if isinstance(value, ExpiringHash):
            return for_reading(self, key, value)
        if value is None or isinstance(value, HashValue):
            return value
        raise CommandError(WRONG_TYPE)

    # --- writing -----------------------------------------------------------------------------------

    def for_change(self, key: bytes) -> Value | None:
        """Return a value to modify in place, after snapshots in progress have saved it.

        Call `changed` afterwards, and delete a container that became empty.
        """
        table = self.table_for_change(key)
        if table is None:
            return None
        return self._copy_if_held(key, table[key]) if self.keyspace.snapshots else table[key]

    def table_for_change(self, key: bytes) -> SlotTable | None:
        """Like `for_change`, but returns the key's table, for callers that replace or remove the value."""
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        if key not in table or (table.expires and key in table.expires and self._check_expired(key, table)):
            return None
        keyspace = self.keyspace
        table.last_access[key] = keyspace.steady_ms
        if keyspace.snapshots:
            self.save_for_snapshots(key, key_slot(key))
        return table

    def change_as(self, key: bytes, kind: type[K]) -> K | None:
        """`for_change` for a value of the given type; raises WRONGTYPE for another.

        `for_change` is inlined because this is the hot path of most writes.
        """
        table = self.tables[crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)]
        value = table.get(key)
        if value is None or (table.expires and key in table.expires and self._check_expired(key, table)):
            return None
        keyspace = self.keyspace
        table.last_access[key] = keyspace.steady_ms
        if type(value) is not kind and not isinstance(value, kind):
            raise CommandError(WRONG_TYPE)
        return self.writable(key, value) if keyspace.snapshots else value

    def change_string(self, key: bytes) -> StringValue | None:
        """`for_change` for a string; raises WRONGTYPE for another type.

        A `bytearray` may be modified in place. To replace `bytes`, call `set` with `keep_expiry`.
        """
        value = self.for_change(key)
        if value is None or type(value) is bytes or type(value) is bytearray:
            return value
        raise CommandError(WRONG_TYPE)

    def change_hash(self, key: bytes) -> HashValue | None:
        value = self.for_change(key)
        if isinstance(value, ExpiringHash):
            return for_changing(self, key, value)
        if value is None or isinstance(value, HashValue):
            return value
        raise CommandError(WRONG_TYPE)

    def set(self, key: bytes, value: Value, *, keep_expiry: bool = False) -> None:
        """Set or overwrite a key. Removes its expiry unless `keep_expiry`. Call `changed` afterwards."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        keyspace = self.keyspace
        for snapshot in keyspace.snapshots:
            snapshot.before_change(self, slot, key)
        table = self.tables[slot]
        if table.expires and key in table.expires and (not keep_expiry or self._check_expired(key, table)):
            self.expires.discard(slot, key)  # does nothing if the key has just expired
        if key in table:
            table[key] = value
        else:
            table = self._put_new(slot, key, value)
        table.last_access[key] = keyspace.steady_ms

    def set_until(self, key: bytes, value: Value, at_ms: int) -> None:
        """`set` with an expiry in Unix milliseconds."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        keyspace = self.keyspace
        for snapshot in keyspace.snapshots:
            snapshot.before_change(self, slot, key)
        table = self.tables[slot]
        if key in table:
            table[key] = value
        else:
            table = self._put_new(slot, key, value)
        table.last_access[key] = keyspace.steady_ms
        self._expire_at(slot, key, at_ms)

    def set_strings(self, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """`set` and `changed` for several keys, with a fast path for when nothing observes them."""
        keyspace = self.keyspace
        if keyspace.snapshots or keyspace.has_listeners or keyspace.on_new_key is not None or self.watchers:
            for key, value in zip(keys, values, strict=True):
                self.set(key, value)
                self.changed(key, "set")
            return
        tables, counts, steady_ms = self.tables, self.group_counts, keyspace.steady_ms
        any_expires, are_tagged = self.expires.count > 0, BRACE in b"".join(keys)
        for key, value in zip(keys, values, strict=True):
            slot = key_slot(key) if are_tagged else crc_hqx(key, 0) & 16383
            table = tables[slot]
            if any_expires and key in table.expires:
                self.expires.discard(slot, key)
            if table is EMPTY_TABLE:
                table = self._create_table(slot)
            size = len(table)
            table[key] = value  # a single lookup, because each one may miss the CPU cache
            if len(table) != size:
                counts[slot >> GROUP_SHIFT] += 1
                if size == MAX_DICT_SIZE:
                    table.put(key, value)  # `put` converts it to a wide table
            table.last_access[key] = steady_ms
        keyspace.changes += len(keys)

    def add(self, key: bytes, value: Value) -> bool:
        """`set` a new key. Returns False and does nothing if the key exists."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        if key in self.tables[slot]:
            return False
        if self.keyspace.snapshots:
            self.save_for_snapshots(key, slot)
        self._put_new(slot, key, value).last_access[key] = self.keyspace.steady_ms
        return True

    def add_many(self, values: Mapping[bytes, Value]) -> bytes | None:
        """`add` keys of any slots. Stops at the first key that exists and returns it.

        `add` is inlined because this is the hot path of loading a snapshot.
        """
        keyspace, tables, counts = self.keyspace, self.tables, self.group_counts
        is_observed, steady_ms = (
            bool(keyspace.snapshots) or keyspace.on_new_key is not None,
            keyspace.steady_ms,
        )
        for key, value in values.items():
            slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
            table = tables[slot]
            if key in table:
                return key
            if table is EMPTY_TABLE or len(table) == MAX_DICT_SIZE or is_observed:
                self.add(key, value)
            else:
                table[key] = value
                counts[slot >> GROUP_SHIFT] += 1
                table.last_access[key] = steady_ms
        return None

    def _put_new(self, slot: int, key: bytes, value: Value) -> SlotTable:
        table = self.tables[slot]
        if table is EMPTY_TABLE:
            table = self._create_table(slot)
        self.group_counts[slot >> GROUP_SHIFT] += 1
        table.put(key, value)
        if self.keyspace.on_new_key is not None:
            self.keyspace.on_new_key(self.index, key)
        return table

    def _create_table(self, slot: int) -> SlotTable:
        """Create the table of an empty slot."""
        group = slot >> TIMES_SHIFT
        last_access = self.last_access[group]
        if last_access is None:
            last_access = self.last_access[group] = self.keyspace.new_access_table()
            self.keyspace.groups_opened += 1
        table = self.tables[slot] = SlotTable(last_access, self.expires.group_table(slot))
        return table

    def add_all(self, slot: int, values: Mapping[bytes, Value]) -> None:
        """`set` many new keys of one slot in bulk. Call `changed` for each afterwards."""
        keyspace = self.keyspace
        is_observed = bool(keyspace.snapshots) or keyspace.on_new_key is not None
        if is_observed or keyspace.lfu_settings is not None:
            for key, value in values.items():
                self.set(key, value)
            return
        table = self.tables[slot]
        if table is EMPTY_TABLE:
            table = self._create_table(slot)
        table.put_all(values.items())
        self.group_counts[slot >> GROUP_SHIFT] += len(values)
        table.last_access.update(dict.fromkeys(values, keyspace.steady_ms))

    def delete(self, key: bytes) -> bool:
        """Remove a key. Returns False if it is missing or expired. Call `changed` afterwards."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        table = self.tables[slot]
        if key not in table or (table.expires and key in table.expires and self._check_expired(key, table)):
            return False
        self._remove(key, slot)
        return True

    def delete_hidden(self, key: bytes) -> bool:
        """Remove a key even if it is expired and only hidden, as on a replica."""
        slot = key_slot(key)
        if key not in self.tables[slot]:
            return False
        self._remove(key, slot)
        return True

    def delete_all(self, slot: int, keys: Sequence[bytes]) -> list[bytes]:
        """`delete` keys of one slot and return those that existed. Call `changed` for each afterwards."""
        existing = [key for key, _ in self.peek_all(slot, keys)]
        for key in existing:
            self._remove(key, slot)
        return existing

    def delete_if_empty(self, key: bytes, value: Sized) -> bool:
        """Delete an empty container and emit the "del" event. Returns whether it was empty.

        Call this after `changed`, which counts the removed elements.
        """
        if value:
            return False
        self._remove(key, key_slot(key))
        self.announce(key, "del")
        return True

    def changed(self, key: bytes, event: str | None, elements: int = 1) -> None:
        """Record that a key was modified, added or removed.

        `event` names the keyspace event, such as "hset". It is None for a change that readers do not notice,
        such as a cached cardinality. Save points count `elements`. A command must count at least one to be
        propagated.
        """
        keyspace = self.keyspace
        keyspace.changes += elements
        if self.watchers or keyspace.has_listeners:
            self.announce(key, event)

    def changed_unwatched(self, key: bytes, event: str | None = None, elements: int = 1) -> None:
        """Record a change that does not trigger WATCH, such as one to a stream's consumer groups."""
        self.keyspace.changes += elements
        if event is not None and self.keyspace.on_event is not None:
            self.keyspace.on_event(self.index, event, key)

    def announce(self, key: bytes, event: str | None, *, by_command: bool = True) -> None:
        """Notify watchers and listeners without counting a change: for a second event, or for expiry."""
        for watcher in self.watchers.get(key, ()):
            watcher.watched_key_changed()
        keyspace = self.keyspace
        if keyspace.on_change is not None:
            keyspace.on_change(key, by_command=by_command)
        if keyspace.on_event is not None and event is not None:
            keyspace.on_event(self.index, event, key)

    def watch(self, key: bytes, watcher: Watcher) -> None:
        """Notify the watcher of every change to the key."""
        self.watchers.setdefault(key, []).append(watcher)

    def unwatch(self, key: bytes, watcher: Watcher) -> None:
        watchers = self.watchers[key]
        watchers.remove(watcher)
        if not watchers:
            del self.watchers[key]

    def access_table(self, key: bytes) -> dict[bytes, int]:
        """Return the table that holds the key's last access."""
        return self.tables[key_slot(key)].last_access

    def restore_access(self, key: bytes, entry: int) -> None:
        """Write back an entry read from `access_table`, without counting an access. Ignores a missing key."""
        table = self.access_table(key)
        if key not in table:
            return
        if isinstance(table, LfuTable):
            table.restore(key, entry)
        else:
            table[key] = entry

    def replace_access_table(self, group: int, last_access: dict[bytes, int]) -> None:
        """Replace the access table of a group of slots."""
        self.last_access[group] = last_access
        for table in self._tables_of_group(group):
            table.last_access = last_access

    def _tables_of_group(self, group: int) -> list[SlotTable]:
        tables = self.tables[group << TIMES_SHIFT : (group + 1) << TIMES_SHIFT]
        return [table for table in tables if table is not EMPTY_TABLE]

    # --- expiry and removal ------------------------------------------------------------------------

    def expiry(self, key: bytes) -> int | None:
        """Return the key's expiry in Unix milliseconds, or None if it has none."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        return self.tables[slot].expires.get(key)

    def remaining_ms(self, key: bytes) -> int:
        """Return the key's TTL, at least 1, or 0 if it has no expiry."""
        expiry = self.expiry(key)
        return 0 if expiry is None else max(expiry - self.keyspace.now_ms, 1)

    def set_expiry(self, key: bytes, at_ms: int | None) -> None:
        """Set the expiry of an existing key, or remove it with None. Call `changed` afterwards."""
        slot = crc_hqx(key, 0) & 16383 if BRACE not in key else key_slot(key)
        keyspace = self.keyspace
        if keyspace.snapshots:
            self.save_for_snapshots(key, slot)
        if at_ms is None:
            self.expires.discard(slot, key)
            return
        self._expire_at(slot, key, at_ms)

    def _expire_at(self, slot: int, key: bytes, at_ms: int) -> None:
        self.expires.set(slot, key, at_ms)
        if self.tables[slot].expires is NO_EXPIRIES:  # the first expiry in this group of slots
            for table in self._tables_of_group(slot >> TIMES_SHIFT):
                table.expires = self.expires.group_table(slot)
        if self.keyspace.expiry_mode is ExpiryMode.HIDE:
            self.keyspace.local_expiries[self.index, key] = None

    def expire_due(self, limit: int) -> int:
        """Delete up to `limit` expired keys and return how many. Only a primary calls this."""
        for expired in range(limit):
            found = self.expires.next(self.keyspace.now_ms)
            if found is None:
                return expired
            self._expire(found[1])
        return limit

    def expire_if_due(self, key: bytes) -> None:
        """Delete the key if it is expired, whatever the expiry mode."""
        expire_at_ms = self.expiry(key)
        if expire_at_ms is not None and expire_at_ms <= self.keyspace.now_ms:
            self._expire(key)

    def _check_expired(self, key: bytes, table: SlotTable) -> bool:
        keyspace = self.keyspace
        if table.expires[key] > keyspace.now_ms or keyspace.expiry_mode is ExpiryMode.IGNORE:
            return False
        if keyspace.expiry_mode is ExpiryMode.DELETE:
            self._expire(key)
        return True

    def _expire(self, key: bytes) -> None:
        self.keyspace.expired += 1
        self.drop(key, "expired")
        self.keyspace.on_expired(self.index, key)

    def flush(self) -> int:
        """Drop every key at once; returns how many. No `changed` needed."""
        removed = self.drop_all()
        if self.keyspace.on_change is not None:
            self.keyspace.on_change(None, by_command=True)
        return removed

    def drop_all(self) -> int:
        """`flush` without calling the change listener. Snapshots keep the old tables."""
        removed = len(self)
        for key in self.watchers:
            if self.peek(key) is not None:
                for watcher in self.watchers[key]:
                    watcher.watched_key_changed()
        if removed or self.keyspace.snapshots:  # a snapshot may still use tables that have become empty
            self.clear_tables()
        self._clear_times()
        self.keyspace.changes += removed
        return removed

    def drop(self, key: bytes, event: str) -> None:
        """Delete an expired or evicted key. The caller propagates the deletion."""
        self._remove(key, key_slot(key))
        self.announce(key, event, by_command=False)

    def _remove(self, key: bytes, slot: int) -> None:
        if self.keyspace.snapshots:
            self.save_for_snapshots(key, slot)
        table = self.tables[slot]
        table.discard(key)
        self.group_counts[slot >> GROUP_SHIFT] -= 1
        if table.expires and key in table.expires:
            self.expires.discard(slot, key)
        if self.expiring_hashes.count:
            self.expiring_hashes.discard(slot, key)
        table.last_access.pop(key, None)
        if not table:
            self.tables[slot] = EMPTY_TABLE
            if not table.last_access:  # the whole group of slots is empty
                self.last_access[slot >> TIMES_SHIFT] = None
                self.expires.release_group(slot)
                self.expiring_hashes.release_group(slot)

    def writable(self, key: bytes, value: L) -> L:
        """Prepare a key's value for modification in place, and return the object to modify.

        If a snapshot keeps the value instead of saving it at once, the key gets a copy.
        """
        self.save_for_snapshots(key, key_slot(key))
        return self._copy_if_held(key, value)

    def _copy_if_held(self, key: bytes, value: L) -> L:
        if any(snapshot.holds(value) for snapshot in self.keyspace.snapshots):
            value = cast(L, copy_value(value))
            self.tables[key_slot(key)][key] = value
        return value

    def save_for_snapshots(self, key: bytes, slot: int) -> None:
        for snapshot in self.keyspace.snapshots:
            snapshot.before_change(self, slot, key)

    # Aliases for plug-ins.
    alterable = writable
    look = read_no_touch
    replace_times_of_use = replace_access_table
    times_of_use = access_table
    accessed = attribute_alias("last_access")
