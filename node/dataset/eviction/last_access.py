"""Reads and sets a key's idle time or LFU counter, whichever the eviction policy tracks."""

from __future__ import annotations

from shoal.node.dataset.database import Database
from shoal.node.dataset.storage.records import NO_ACCESS_INFO as NO_ACCESS_INFO
from shoal.node.dataset.storage.records import AccessInfo as AccessInfo
from shoal.node.dataset.structures.lfu import NEW

MAX_IDLE_SECONDS = 1 << 32
"""136 years. The compiled store has no room for much earlier times."""


def idle_ms(database: Database, key: bytes) -> int:
    """Return the time since the key's last access."""
    last_access = database.store.last_access(key)
    return 0 if last_access is None else max(database.keyspace.steady_ms - last_access[0], 0)


def idle_seconds(database: Database, key: bytes) -> int:
    return idle_ms(database, key) // 1000


def frequency(database: Database, key: bytes) -> int | None:
    """Return the key's LFU counter, from 0 to 255, or None without an LFU policy."""
    keyspace = database.keyspace
    if keyspace.lfu_settings is None:
        return None
    accessed_ms, count = database.store.last_access(key) or (keyspace.steady_ms, NEW)
    return keyspace.lfu_settings.decayed(count, keyspace.steady_ms - accessed_ms)


def set_idle_seconds(database: Database, key: bytes, seconds: int) -> None:
    """Set the key's idle time. Does nothing under an LFU policy."""
    keyspace = database.keyspace
    if keyspace.lfu_settings is None:
        database.store.set_last_access(key, keyspace.steady_ms - min(seconds, MAX_IDLE_SECONDS) * 1000, NEW)


def age_keys(database: Database, milliseconds: int) -> None:
    """Add to the idle time of every key."""
    store, earliest_ms = database.store, database.keyspace.steady_ms - MAX_IDLE_SECONDS * 1000
    for key in database.keys():  # noqa: SIM118
        if (access := store.last_access(key)) is not None:
            store.set_last_access(key, max(access[0] - milliseconds, earliest_ms), access[1])


def set_frequency(database: Database, key: bytes, count: int) -> None:
    """Set the key's LFU counter. Does nothing without an LFU policy."""
    if database.keyspace.lfu_settings is not None:
        database.store.set_last_access(key, database.keyspace.steady_ms, count)
