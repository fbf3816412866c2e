"""One numbered database. `key_access.py` reads and writes single keys, and `stored_keys.py` lists them.

Three kinds of subscriber follow changes (`observers.py`): watchers, for WATCH and blocked clients; observers,
such as keyspace notifications; and indexes, such as those of search. A snapshot in progress saves a key
before it changes. Without any of these, the store can work in bulk. To *drop* a key is to delete it without a
command, as eviction does.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from typing import cast

from shoal.node.dataset.expiry.live_fields import LiveFields
from shoal.node.dataset.key_access import WRONG_TYPE as WRONG_TYPE
from shoal.node.dataset.observers import Change
from shoal.node.dataset.stored_keys import StoredKeys
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.values import Value

MAX_BYTES_DROPPED_AT_ONCE = 1 << 20
"""A larger slot may have a value that must be freed in steps."""


class Database(StoredKeys):
    """The keys of one database, with their expiry, last access and watchers."""

    # --- reading -----------------------------------------------------------------------------------

    def peek_all(self, slot: int, keys: Sequence[bytes]) -> list[tuple[bytes, Value]]:
        """Return the live keys among these with their values, counting no access. `slot` is not needed."""
        return [(key, value) for key in keys if (value := self.peek(key)) is not None]

    def read_all(self, keys: Sequence[bytes]) -> list[Value | None]:
        """`read` each key, with a fast path for when none has expired and no miss is reported."""
        keyspace = self.keyspace
        touch = self.store.touch
        if keyspace.observers.misses or self.may_have_expired_keys():
            return [self.read(key) for key in keys]
        values = [touch(key) for key in keys]
        misses = len([value for value in values if value is None])
        keyspace.hits += len(values) - misses
        keyspace.misses += misses
        return values

    def view_hash(self, key: bytes) -> HashValue | LiveFields | None:
        """Read a hash for a search query. Returns None if there is no live field, or for another type.

        Expired fields are only hidden, by a `LiveFields` view, since deleting them would update each index.
        """
        value = self.read(key)
        if type(value) is HashValue:
            return value
        if isinstance(value, ExpiringHash) and value.expiries.has_due(self.keyspace.now_ms):
            return LiveFields(value, self.keyspace.now_ms) or None
        return value if isinstance(value, HashValue) else None

    def view_hashes(self, keys: Sequence[bytes]) -> list[HashValue | LiveFields | None]:
        """`view_hash` for each key, with a fast path for when none is missing or has fields that expire."""
        values = list(map(self.store.touch, keys))  # None for a missing or expired key
        kinds = set(map(type, values))
        if not all(issubclass(kind, HashValue) and not issubclass(kind, ExpiringHash) for kind in kinds):
            return list(map(self.view_hash, keys))
        self.keyspace.hits += len(keys)
        return cast("list[HashValue | LiveFields | None]", values)

    # --- writing -----------------------------------------------------------------------------------

    def load(self, key: bytes, value: Value, expiry_ms: int | None) -> None:
        """Set or overwrite a key that comes from a snapshot. No `changed` needed."""
        self._put(key, value, expiry_ms)
        self.indexes.put(key, value)
        self.keyspace.observers.report(self, key, Change.LOADED)

    def observes_loaded(self, values: Iterable[Value]) -> bool:
        """Whether an index or observer wants any of these values, which come from a snapshot.

        If so, each needs a `load`. Otherwise the store may take them as a batch.
        """
        observers = self.keyspace.observers.of
        load_observers = observers[Change.LOADED] | observers[Change.CREATED]
        filters = *self.indexes.filters, *load_observers.values()
        # A filter judges a value by its class, so one value of each class is enough.
        samples = {type(value): value for value in values}.values() if filters else ()
        return any(keys.has_value(value) for keys in filters for value in samples)

    def set_strings(self, keys: Sequence[bytes], values: Sequence[bytes]) -> None:
        """`set` and `changed` for several keys, with a fast path for when nothing observes them."""
        keyspace = self.keyspace
        if keyspace.snapshots or self.is_observed:
            for key, value in zip(keys, values, strict=True):
                self.set(key, value)
                self.changed(key, "set")
        else:
            self.store.put_all(zip(keys, values, strict=True))
            keyspace.changes += len(keys)

    def delete_hidden(self, key: bytes) -> bool:
        """Remove a key even if it has expired, as on a replica. Returns False if it is not stored."""
        if self.store.get(key) is None:
            return False
        self._remove(key)
        return True

    def delete_all(self, slot: int, keys: Sequence[bytes]) -> list[bytes]:
        """`delete` keys of one slot and return those that existed. Call `changed` for each afterwards."""
        return [key for key in keys if self.delete(key)]

    @property
    def is_observed(self) -> bool:
        """Whether a write to any key may have to be reported."""
        return bool(self.watchers or self.indexes.filters or self.keyspace.observers.writes)

    # --- expiry and removal ------------------------------------------------------------------------

    def remaining_ms(self, key: bytes) -> int:
        """Return the key's TTL, at least 1, or 0 if it has no expiry."""
        expiry = self.expiry(key)
        return 0 if expiry is None else max(expiry - self.keyspace.now_ms, 1)

    def expire_due(self, limit: int) -> int:
        """Delete up to `limit` expired keys and return how many. Only a primary calls this."""
        keyspace = self.keyspace
        left = limit
        if self.store.next_expiry(keyspace.now_ms) is None:
            return 0
        is_reported = self._reports_expired_keys
        filters = self.indexes.filters
        # The store deletes keys in bulk. It stops at a key that an index may have, which is deleted singly.
        while left and (found := self.store.next_expiry(keyspace.now_ms)):
            if not is_reported and (removed := self.store.remove_due(keyspace.now_ms, left, filters)):
                keyspace.expired += removed
                left -= removed
            else:
                self._expire(found[1])
                left -= 1
        return limit - left

    @property
    def _reports_expired_keys(self) -> bool:
        """Whether anything but the store and the indexes has to learn which keys expire."""
        keyspace = self.keyspace
        if self.watchers or keyspace.snapshots:
            return True
        return any(observer.wants_expired_keys() for observer in keyspace.observers.of[Change.EXPIRED])

    def expire_if_due(self, key: bytes) -> None:
        """Delete the key if it is expired, also on a replica."""
        expire_at_ms = self.expiry(key)
        if expire_at_ms is not None and expire_at_ms <= self.keyspace.now_ms:
            self._expire(key)

    def flush(self, *, lazily: bool = False) -> int:
        """Drop every key at once; returns how many. No `changed` needed.

        With `lazily`, their memory is freed in the background.
        """
        removed = self.drop_all(lazily=lazily)
        self.keyspace.observers.report_replaced([self], "flushdb")
        return removed

    def drop_all(self, *, lazily: bool = False) -> int:
        """`flush` without telling the observers. Snapshots keep the old keys."""
        removed = len(self)
        for key in self.watchers:
            if self.peek(key) is not None:
                for watcher in self.watchers[key]:
                    watcher.watched_key_changed()
        if removed:
            old = StoredKeys(self.keyspace, self.index)
            # `old` takes the keys and the indexes, and leaves us its empty ones.
            self.exchange_keys(old)
            self.keyspace.data_bytes -= old.data_bytes
            if lazily:
                self.keyspace.discarded.append(old.store.discard())  # the server frees both queues in steps
                for index in old.indexes.by_factory.values():
                    self.keyspace.discarded_values.add_index(index, self.keyspace.data_bytes)
        self.drop_own_data()  # its own module data, such as the definitions of search indexes
        self.keyspace.changes += removed
        self.flushes += 1  # a migration of this database fails when it sees the count change
        return removed

    def evict(self, keys: list[bytes], wanted_bytes: int) -> int:
        """`drop` keys from the start of the list until `wanted_bytes` are freed. Returns how many.

        Keys that must be reported are dropped singly. The store deletes the runs between them in bulk.
        """
        if not self._needs_dropped_keys:
            return self.store.remove_some(keys, wanted_bytes)
        target_bytes = self.data_bytes - wanted_bytes
        done = 0
        reported = range(len(keys)) if self._reports_dropped_keys else self._indexed_positions(keys)
        for stop in (*reported, len(keys)):
            if done < stop:
                done += self.store.remove_some(keys[done:stop], self.data_bytes - target_bytes)
            if done == len(keys) or self.data_bytes <= target_bytes:
                break
            self.drop(keys[done], "evicted")
            done += 1
        return done

    @property
    def _needs_dropped_keys(self) -> bool:
        """Whether anything but the store has to learn which keys are dropped."""
        return bool(self.indexes.filters) or self._reports_dropped_keys

    @property
    def _reports_dropped_keys(self) -> bool:
        """Whether a watcher, an observer or a snapshot has to learn which keys are dropped."""
        keyspace = self.keyspace
        return bool(self.watchers or keyspace.observers.of[Change.DROPPED] or keyspace.snapshots)

    def _indexed_positions(self, keys: list[bytes]) -> list[int]:
        """The positions of the keys that an index may have."""
        filters = self.indexes.filters
        classes = list(map(type, map(self.store.get, keys))) if filters else []
        indexed = {cls for cls in set(classes) for each in filters if each.has_class(cls)}
        return [position for position, cls in enumerate(classes) if cls in indexed] if indexed else []

    def drop_from_slot(self, slot: int, limit: int, event: str | None = None) -> list[bytes]:
        """`drop` and return up to `limit` keys of a slot, expired or not.

        `event` is the keyspace event to emit for each, if any. The caller propagates the deletions.
        """
        keys = self.store.scan_slot(slot, 0, limit)[1][:limit]
        if self._reports_dropped_keys or self._indexed_positions(keys):
            for key in keys:
                self.drop(key, event)
        elif not self.drop_whole_slot(slot, len(keys)):  # it works only if these are all of the slot's keys
            self.store.remove_some(keys, sys.maxsize)
        return keys

    def drop_whole_slot(self, slot: int, limit: int) -> int:
        """Like `drop_from_slot`, but only if all keys can go at once. Returns their number, or else 0."""
        count = self.count_in_slot(slot)
        if not 0 < count <= limit or self._needs_dropped_keys:
            return 0
        if self.slot_bytes(slot) > MAX_BYTES_DROPPED_AT_ONCE:
            return 0
        self.store.remove_slot(slot)
        return count
