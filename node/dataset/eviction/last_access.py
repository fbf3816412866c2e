"""Reads and sets a key's idle time or LFU counter, whichever the eviction policy tracks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from shoal.node.dataset.database import Database
from shoal.node.dataset.structures.lfu import LfuTable


class AccessInfo(NamedTuple):
    """The eviction data that a snapshot stores with a key. At most one field is set."""

    idle_seconds: int | None = None
    frequency: int | None = None


NO_ACCESS_INFO = AccessInfo()


def access_info(last_access: Mapping[bytes, int], key: bytes, steady_ms: int) -> AccessInfo:
    """Read a key's entry in a `Database.access_table`."""
    if isinstance(last_access, LfuTable):
        return AccessInfo(frequency=last_access.count(key, steady_ms))
    return AccessInfo(idle_seconds=max(steady_ms - last_access.get(key, steady_ms), 0) // 1000)


def idle_seconds(database: Database, key: bytes) -> int:
    """Return the time since the key's last access."""
    last_access, steady_ms = database.access_table(key), database.keyspace.steady_ms
    used_ms = last_access.get(key)
    if used_ms is None:
        return 0
    if isinstance(last_access, LfuTable):
        used_ms = last_access.access_time(used_ms)
    return max(steady_ms - used_ms, 0) // 1000


def frequency(database: Database, key: bytes) -> int | None:
    """Return the key's LFU counter, from 0 to 255, or None without an LFU policy."""
    last_access = database.access_table(key)
    return last_access.count(key, database.keyspace.steady_ms) if isinstance(last_access, LfuTable) else None


def set_idle_seconds(database: Database, key: bytes, seconds: int) -> None:
    """Set the key's idle time. Does nothing under an LFU policy."""
    last_access = database.access_table(key)
    if not isinstance(last_access, LfuTable):
        last_access[key] = database.keyspace.steady_ms - seconds * 1000


def set_frequency(database: Database, key: bytes, count: int) -> None:
    """Set the key's LFU counter. Does nothing without an LFU policy."""
    last_access = database.access_table(key)
    if isinstance(last_access, LfuTable):
        last_access.put(key, database.keyspace.steady_ms, count)


# Aliases for plug-ins.
note_frequency = set_frequency
note_idle = set_idle_seconds
