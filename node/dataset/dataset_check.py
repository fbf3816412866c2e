"""Checks the invariants of a whole dataset, for DEBUG CHECK-DATASET and tests.

Each store and each value checks itself. This module checks that they agree with each other.
"""

from __future__ import annotations

from shoal.cluster.slots import key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.expiry.newer_streams import newer_streams
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.structures.invariants import InvariantError, ensure
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import is_empty, type_of


def check_dataset(keyspace: Keyspace) -> None:
    """Raise InvariantError, naming the database and key, if an invariant is broken.

    This takes about as long as saving a snapshot.
    """
    counted = sum(database.data_bytes for database in keyspace.databases)
    ensure(counted == keyspace.data_bytes, "the bytes of all databases are counted")
    for database in keyspace.databases:
        try:
            database.store.check()
            database.expiring_hashes.check()
            are_stored = all(database.stored(key) is not None for key in database.expiring_hashes)
            ensure(are_stored, "only hashes that exist have fields that expire")
        except InvariantError as error:
            raise InvariantError(f"database {database.index}: {error}") from error
        for key in Database.keys(database):
            try:
                _check_key(database, key)
            except Exception as error:  # a corrupt structure can crash its own check
                what = str(error) if isinstance(error, InvariantError) else repr(error)
                raise InvariantError(f"database {database.index}, key {key[:100]!r}: {what}") from error


def _check_key(database: Database, key: bytes) -> None:
    """Check one value, its entries in the built-in indexes, and its memory count."""
    value = database.stored(key)
    if value is None:
        raise InvariantError("the key is in a slot that is not its own")
    ensure(not is_empty(value), "only strings and streams may be empty")
    type_of(value).check(value)
    if isinstance(value, ExpiringHash) and value.expiries.at:
        indexed = database.expiring_hashes.group_table(key_slot(key)).get(key)
        is_indexed = indexed is not None and indexed <= min(value.expiries.at.values())
        ensure(is_indexed, "it is known when the next field of a hash expires")
    # Streams that only the format of Redis 8.8 can store have an index, in `expiry/newer_streams.py`.
    if isinstance(value, Stream) and value.has_newer_state:
        index = newer_streams(database)
        ensure(index is not None and key in index.group_table(key_slot(key)), "a newer stream is listed")
    counted = database.store.memory_bytes(key)
    database.recount(key)
    ensure(database.store.memory_bytes(key) == counted, "the value was counted after its last change")
