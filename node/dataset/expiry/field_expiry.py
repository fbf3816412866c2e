"""Expiry of hash fields.

Fields expire as keys do. A primary deletes an expired field, on access or in the background, and propagates
an HDEL. A replica only hides it. Commands from the replication stream ignore expiry. Each database indexes
its hashes by their earliest field expiry, so finding expired fields needs no scan.

Commands do not deal with this: `read_hash` and `change_hash` return a hash without its expired fields. That
takes long if very many have expired together. So a command that uses only some fields calls `read_fields`, or
names them to `change_hash`. The other expired fields are then left to the background.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from math import inf
from typing import TYPE_CHECKING, Protocol

from shoal.cluster.slots import key_slot
from shoal.node.dataset.expiry.key_expiry import ExpiryIndex
from shoal.node.dataset.expiry.live_fields import LiveFields
from shoal.node.dataset.indexes import Indexes
from shoal.node.dataset.keyspace_state import KeyspaceState
from shoal.node.dataset.observers import Change, KeyIndex
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.values import Value
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED:
    from shoal.node.dataset.native.expiry_table import FieldExpiries


class ExpiringHashes(ExpiryIndex, KeyIndex):
    """The hashes with expiring fields, by a time no later than their earliest expiry."""

    types: tuple[type, ...] = ()
    """Stays empty until `watch_fields` sees such a hash, so that other datasets pay nothing."""
    ignored_events = ("hincrby", "hincrbyfloat")
    """They set no expiry. Compiled handlers also skip the index unless they set an earlier one: the listed
    time is then at worst too early, and is corrected when it comes. So refreshing a TTL costs nothing here.
    """
    if IS_COMPILED and not TYPE_CHECKING:
        heap_class = FieldExpiries  # a fifth of the memory; it lacks only what `due` and `random_keys` need

        def pieces(self) -> list[object]:
            """Return each heap's parts, to be freed in steps. With a common hash tag, one has all keys."""
            return [heap.pieces for heap in super().pieces()]

    def put(self, key: bytes, value: Value) -> None:
        """List a hash by its earliest field expiry, or unlist it if it has none."""
        assert isinstance(value, ExpiringHash)
        slot = key_slot(key)
        next_ms = value.expiries.next_ms()
        if next_ms is None:
            self.discard(slot, key)
        else:
            self.set(slot, key, next_ms)

    def remove(self, key: bytes) -> None:
        self.discard(key_slot(key), key)

    def slots_hidden(self, slots: Set[int]) -> None:
        """Leave out of active expiry the slots that a migration hides, because another shard owns them."""
        self.pause(slots)


EXPIRED_PER_ACCESS = 200
"""The most fields that a command deletes besides those that it uses."""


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
        database.indexes.refresh()  # it reads `types` again, and then reports such hashes to the index


def live_fields(
    database: HashStore, key: bytes, value: ExpiringHash, *, deletes_all: bool = False
) -> HashValue | LiveFields | None:
    """Return the hash, or None if it is empty, or a view if it still has expired fields.

    A node that may delete expired fields first deletes a batch of them, or with `deletes_all` every one.
    """
    keyspace = database.keyspace
    if keyspace.deletes_expired:
        value, _ = _expire_fields(database, key, value, inf if deletes_all else EXPIRED_PER_ACCESS)
    if not keyspace.is_replaying and value.expiries.has_due(keyspace.now_ms):
        return LiveFields(value, keyspace.now_ms)
    return value or None


def for_changing(
    database: HashStore, key: bytes, value: ExpiringHash, named: Iterable[bytes] | None = None
) -> HashValue | None:
    """Delete the expired fields on a primary. Returns the hash, or None if empty.

    With `named`, expired fields other than these may be left.
    """
    if database.keyspace.deletes_expired:
        limit = inf if named is None else EXPIRED_PER_ACCESS
        value, _ = _expire_fields(database, key, value, limit, named or ())
    return value or None


def expire_due_fields(database: HashStore, limit: int) -> int:
    """Delete up to `limit` expired fields and return how many. Only a primary calls this.

    A hash that was listed too early counts as one field.
    """
    now_ms = database.keyspace.now_ms
    expired = 0
    while expired < limit:
        key = database.expiring_hashes.pop_due(now_ms)
        if key is None:
            break
        value = database.stored(key)
        if isinstance(value, ExpiringHash):
            value, count = _expire_fields(database, key, value, limit - expired)
            expired += max(count, 1)
            watch_fields(database, key, value)  # `pop_due` has unlisted it, but it may have more expiries
    return expired


def _expire_fields(
    database: HashStore, key: bytes, value: ExpiringHash, limit: float, named: Iterable[bytes] = ()
) -> tuple[ExpiringHash, int]:
    """Delete up to `limit` of a hash's expired fields and any among `named`, and the key if it is empty.

    Returns the hash, which may be a copy, and the number of deleted fields.
    """
    keyspace = database.keyspace
    if not value.expiries.has_due(keyspace.now_ms):
        return value, 0
    # A snapshot in progress saves the hash first. If it keeps the object, the key gets a copy.
    value = database.writable(key, value)
    fields = value.take_due(keyspace.now_ms, limit)
    for field in named:
        if value.expiries.at.get(field, inf) <= keyspace.now_ms:
            value.discard(field)
            fields.append(field)
    keyspace.expired_fields += len(fields)
    database.recount(key)
    database.report(key, Change.FIELDS_EXPIRED, "hexpired", fields)  # an observer propagates the HDEL
    if not value:
        database.drop(key, "del")  # that HDEL also deletes the key on replicas
    return value, len(fields)
