"""Expiry of hash fields.

Fields expire as keys do. A primary deletes an expired field, on access or in the background, and propagates
an HDEL. A replica only hides it. Commands from the replication stream ignore expiry. Each database indexes
its hashes by their earliest field expiry, so finding expired fields needs no scan.

Commands do not deal with this: `read_hash` and `change_hash` return a hash without its expired fields. On a
replica, `read_hash` needs a copy for that. So commands that read only a part of a hash use `live_fields`.
"""

from __future__ import annotations

from collections.abc import Sequence, Set
from math import inf
from typing import Protocol

from shoal.cluster.slots import key_slot
from shoal.node.dataset.expiry.key_expiry import ExpiryIndex
from shoal.node.dataset.expiry.live_fields import LiveFields
from shoal.node.dataset.keyspace_state import KeyspaceState
from shoal.node.dataset.observers import Change, KeyIndex
from shoal.node.dataset.subscriptions import Indexes
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.values import Value


class ExpiringHashes(ExpiryIndex, KeyIndex):
    """The hashes with expiring fields, by their earliest expiry."""

    types: tuple[type, ...] = ()
    """Stays empty until `watch_fields` sees such a hash, so that other datasets pay nothing."""

    def put(self, key: bytes, value: Value) -> None:
        assert isinstance(value, ExpiringHash)
        slot, next_ms = key_slot(key), value.expiries.next_ms()
        if next_ms is None:
            self.discard(slot, key)
        elif self.group_table(slot).get(key) != next_ms:
            self.set(slot, key, next_ms)

    def remove(self, key: bytes) -> None:
        self.discard(key_slot(key), key)

    def slots_hidden(self, slots: Set[int]) -> None:
        self.pause(slots)


class HashStore(Protocol):
    """The part of `Database` that field expiry uses."""

    keyspace: KeyspaceState
    indexes: Indexes

    @property
    def expiring_hashes(self) -> ExpiringHashes: ...
    def stored(self, key: bytes) -> Value | None: ...
    def writable(self, key: bytes, value: ExpiringHash) -> ExpiringHash: ...
    def recount(self, key: bytes) -> None: ...
    def report(self, key: bytes, change: Change, event: str | None, fields: Sequence[bytes]) -> None: ...
    def drop(self, key: bytes, event: str) -> None: ...


def watch_fields(database: HashStore, key: bytes, value: Value) -> None:
    """Index a hash that may be the first with a field expiry. From then on, the index follows by itself."""
    if not isinstance(value, ExpiringHash):
        return
    index = database.expiring_hashes
    index.put(key, value)
    if not index.types:
        index.types = (ExpiringHash,)
        database.indexes.refresh()


def live_fields(database: HashStore, key: bytes, value: ExpiringHash) -> HashValue | LiveFields | None:
    """`for_reading`, with a view in place of a copy."""
    if database.keyspace.hides_expired:
        return LiveFields(value, database.keyspace.now_ms)
    return for_changing(database, key, value)


def for_reading(database: HashStore, key: bytes, value: ExpiringHash) -> HashValue | None:
    """Return the hash without its expired fields, or None if no field is left."""
    now_ms = database.keyspace.now_ms
    next_ms = value.expiries.next_ms()
    if next_ms is None or next_ms > now_ms:
        return value
    if database.keyspace.hides_expired:
        return value.at_time(now_ms) or None
    return for_changing(database, key, value)


def for_changing(database: HashStore, key: bytes, value: ExpiringHash) -> HashValue | None:
    """Delete the expired fields on a primary. Returns the hash, or None if empty."""
    if database.keyspace.deletes_expired:
        value, _ = _expire_fields(database, key, value)
    return value or None


def expire_due_fields(database: HashStore, limit: int) -> int:
    """Delete up to `limit` expired fields and return how many. Only a primary calls this."""
    now_ms, expired = database.keyspace.now_ms, 0
    while expired < limit:
        key = database.expiring_hashes.pop_due(now_ms)
        if key is None:
            break
        value = database.stored(key)
        if isinstance(value, ExpiringHash):
            value, count = _expire_fields(database, key, value, limit - expired)
            expired += count
            watch_fields(database, key, value)
    return expired


def _expire_fields(
    database: HashStore, key: bytes, value: ExpiringHash, limit: float = inf
) -> tuple[ExpiringHash, int]:
    """Delete up to `limit` of a hash's expired fields, and the key if none is left.

    Returns the hash, which may be a copy, and the number of deleted fields.
    """
    keyspace = database.keyspace
    next_ms = value.expiries.next_ms()
    if next_ms is None or next_ms > keyspace.now_ms:
        return value, 0
    value = database.writable(key, value)
    fields = value.take_due(keyspace.now_ms, limit)
    keyspace.expired_fields += len(fields)
    database.recount(key)
    database.report(key, Change.FIELDS_EXPIRED, "hexpired", fields)
    if not value:
        database.drop(key, "del")
    return value, len(fields)
