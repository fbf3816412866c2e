"""Checks the invariants of a whole dataset, for DEBUG CHECK-DATASET and tests.

Each value checks itself. This module checks that the keys agree with their database's tables: slot, last
access, key expiry and field expiry.
"""

from __future__ import annotations

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.slot_tables import (
    EMPTY_TABLE,
    GROUP_SHIFT,
    NO_EXPIRIES,
    TIMES_GROUPS,
    TIMES_SHIFT,
    SlotTable,
    SlotTables,
)
from shoal.node.dataset.structures.invariants import InvariantError, ensure
from shoal.node.dataset.structures.lfu import LfuTable
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.streams import Stream

NO_TABLES = [EMPTY_TABLE] * SLOT_COUNT
"""The tables of an empty database."""


def check_dataset(keyspace: Keyspace) -> None:
    """Raise InvariantError, naming the database and key, if an invariant is broken.

    This takes about as long as saving a snapshot.
    """
    ensure(
        not EMPTY_TABLE and not EMPTY_TABLE.last_access and not NO_EXPIRIES,
        "what all empty slots share is empty",
    )
    for database in keyspace.databases:
        try:
            _check_tables(database)
            database.expires.check()
            database.expiring_hashes.check()
        except InvariantError as error:
            raise InvariantError(f"database {database.index}: {error}") from error
        for key in SlotTables.keys(database):
            try:
                _check_key(database, key)
            except Exception as error:  # a corrupt structure can crash its own check
                what = str(error) if isinstance(error, InvariantError) else repr(error)
                raise InvariantError(f"database {database.index}, key {key[:100]!r}: {what}") from error


def _check_tables(database: Database) -> None:
    """Check that the counts and tables of each group of slots match its keys."""
    if database.tables == NO_TABLES:
        is_empty = (
            not any(database.group_counts) and not any(database.last_access) and not database.expires.count
        )
        ensure(is_empty, "nothing is known of keys that are not there")
        return
    counts = [0] * len(database.group_counts)
    for group in range(TIMES_GROUPS):
        first = group << TIMES_SHIFT
        tables = [
            table for table in database.tables[first : first + (1 << TIMES_SHIFT)] if table is not EMPTY_TABLE
        ]
        counts[first >> GROUP_SHIFT] += sum(map(len, tables))
        _check_times(database, group, tables)
        for table in tables:
            ensure(len(table) > 0, "slots that hold nothing share one table")
            table.check()
    ensure(counts == database.group_counts, "the keys of each group of slots are counted")


def _check_times(database: Database, group: int, tables: list[SlotTable]) -> None:
    last_access, expires = database.last_access[group], database.expires.group_table(group << TIMES_SHIFT)
    hashes = database.expiring_hashes.group_table(group << TIMES_SHIFT)
    if last_access is None and not (tables or expires or hashes):
        return
    keys = {key for table in tables for key in table}
    ensure(keys == set(last_access or ()), "it is known of all keys, and of no others, when they were used")
    ensure(keys.issuperset(expires), "only keys that are there expire")
    ensure(keys.issuperset(hashes), "only hashes that are there have fields that expire")
    are_linked = all(table.last_access is last_access and table.expires is expires for table in tables)
    ensure(are_linked, "a slot knows the times of its keys")
    if last_access is not None:
        is_lfu = database.keyspace.lfu_settings is not None
        ensure(isinstance(last_access, LfuTable) == is_lfu, "uses are counted if the policy asks for it")


def _check_key(database: Database, key: bytes) -> None:
    value = database.stored(key)
    if value is None:
        raise InvariantError("the key is in a slot that is not its own")
    if not isinstance(value, bytes | bytearray):
        ensure(len(value) > 0 or isinstance(value, Stream), "only strings and streams may be empty")
        value.check()
    if isinstance(value, ExpiringHash) and value.expiries.at:
        indexed = database.expiring_hashes.group_table(key_slot(key)).get(key)
        is_indexed = indexed is not None and indexed <= min(value.expiries.at.values())
        ensure(is_indexed, "it is known when the next field of a hash expires")
