"""Reads and sets a key's idle time or LFU counter, whichever the eviction policy tracks.

The store keeps the pair (time, LFU counter) for each key. The time is on the monotonic clock `steady_ms`, and
`NEW` is a counter's initial value. A test can make an embedded node *skip* time, which adds to all idle
times. `Keyspace.skips` lists when that happened, each time with the total so far.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import TYPE_CHECKING, cast

from shoal.node.dataset.database import Database
from shoal.node.dataset.storage.records import NO_ACCESS_INFO as NO_ACCESS_INFO
from shoal.node.dataset.storage.records import AccessInfo as AccessInfo
from shoal.node.dataset.structures.lfu import NEW

if TYPE_CHECKING:
    from shoal.node.dataset.keyspace import Keyspace

MAX_IDLE_SECONDS = 1 << 32
"""136 years. The compiled store has no room for much earlier times."""


def idle_ms(database: Database, key: bytes) -> int:
    """Return the time since the key's last access."""
    if (last_access := database.store.last_access(key)) is None:
        return 0
    keyspace = cast("Keyspace", database.keyspace)
    return max(keyspace.steady_ms - last_access[0], 0) + _skipped_since(keyspace, last_access[0])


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
        _apply_skips(cast("Keyspace", keyspace))  # they must not add to this time
        database.store.set_last_access(key, keyspace.steady_ms - min(seconds, MAX_IDLE_SECONDS) * 1000, NEW)


def skip_time(keyspace: Keyspace, milliseconds: int) -> None:
    """Add to the idle time of every key, for tests. It only records the skip, since tests do it in loops."""
    skips = keyspace.skips
    skips.append((keyspace.steady_ms, milliseconds + (skips[-1][1] if skips else 0)))


def _skipped_since(keyspace: Keyspace, steady_ms: int) -> int:
    """Return the milliseconds that tests have skipped at or after this time."""
    if not (skips := keyspace.skips):
        return 0
    earlier = bisect_left(skips, (steady_ms, 0))
    return skips[-1][1] - (skips[earlier - 1][1] if earlier else 0)


def _apply_skips(keyspace: Keyspace) -> None:
    """Move the skipped time into the keys."""
    if not keyspace.skips:
        return
    for database in keyspace.databases:
        for key in database.keys():  # noqa: SIM118
            idle = min(idle_ms(database, key), MAX_IDLE_SECONDS * 1000)
            database.store.set_last_access(key, keyspace.steady_ms - idle, NEW)
    keyspace.skips.clear()


def set_frequency(database: Database, key: bytes, count: int) -> None:
    """Set the key's LFU counter. Does nothing without an LFU policy."""
    if database.keyspace.lfu_settings is not None:
        database.store.set_last_access(key, database.keyspace.steady_ms, count)
