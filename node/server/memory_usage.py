"""How much memory a server uses, for INFO, MEMORY and `maxmemory`.

Measuring scans the allocator's pools, which takes about a millisecond for a few hundred megabytes. So INFO
reuses a recent measurement if the heap is large and little can have changed. Otherwise an agent that polls
every second would cost clients more as the dataset grows.
"""

from __future__ import annotations

from typing import NamedTuple

from shoal.node.server.clients.client_memory import output_bytes
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.context import ServerContext
from shoal.node.server.writes.replication_stream import ReplicationStream

EMPTY_SERVER_BYTES = 64 << 10
"""The usage of an empty server. It is also the minimum, since the heap may shrink below its initial size."""

EXACT_BELOW_BYTES = 64 << 20
"""A smaller heap is cheap enough to measure on every request."""

CACHE_MS_PER_MEGABYTE = 7
"""How long a measurement is reused. This limits measuring to 0.1% of the time."""

CACHE_SHARE = 50
"""A measurement is dropped earlier if 1/50 of the memory may have changed."""


class Measurement(NamedTuple):
    """The memory in use, with the time, the input counter and the key count when it was measured."""

    used: int
    at_ms: int
    received: int
    keys: int


class MemoryUsage:
    """The memory of one server, in bytes."""

    def __init__(
        self, context: ServerContext, replication: ReplicationStream, aof: AofState, scripts: Scripts
    ) -> None:
        self._context = context
        self._replication = replication
        self._aof = aof
        self._scripts = scripts
        self.peak_bytes = 0
        self.startup_bytes = 0
        """The heap before any data was loaded. It does not count as used."""
        self._last = Measurement(0, 0, 0, 0)

    def used_bytes(self) -> int:
        """Measure the memory used by the dataset, clients, buffers and scripts."""
        grown = max(self._context.host.heap_bytes() - self.startup_bytes, 0)
        used = EMPTY_SERVER_BYTES + grown
        self.peak_bytes = max(self.peak_bytes, used)
        self._last = Measurement(used, *self._activity())
        return used

    def reported_bytes(self) -> int:
        """Like `used_bytes`, but may return a recent measurement."""
        measured = self._last
        steady_ms, received, keys = self._activity()
        may_have_changed = received - measured.received > measured.used // CACHE_SHARE
        may_have_changed |= abs(keys - measured.keys) > measured.keys // CACHE_SHARE
        is_old = steady_ms - measured.at_ms > (measured.used >> 20) * CACHE_MS_PER_MEGABYTE
        if measured.used < EXACT_BELOW_BYTES or may_have_changed or is_old:
            return self.used_bytes()
        return measured.used

    def _activity(self) -> tuple[int, int, int]:
        return (
            self._context.keyspace.steady_ms,
            self._context.statistics.input_bytes,
            len(self._context.keyspace),
        )

    def uncounted_bytes(self) -> int:
        """Output for replicas and the AOF, and the copies for snapshots and migrations.

        If they counted, the DELs and copies of an eviction would cause more evictions.
        """
        outputs = [output_bytes(each.session) for each in self._replication.attached if each.is_online]
        longest = max([self.backlog_bytes, *outputs])  # the chunks are shared
        for_replicas = max(longest - self._context.config.repl_backlog_size, 0)
        return for_replicas + self._aof.unwritten_bytes + self._context.keyspace.copies.held_bytes

    @property
    def backlog_bytes(self) -> int:
        backlog = self._replication.history.backlog
        return len(backlog) if backlog is not None else 0

    def overhead_bytes(self) -> int:
        """The memory used by clients, buffers, copies and scripts."""
        unsent = sum(session.out_bytes for session in self._context.sessions.values())
        return (
            EMPTY_SERVER_BYTES
            + unsent
            + self.backlog_bytes
            + self._aof.unwritten_bytes
            + self._context.keyspace.copies.held_bytes
            + self._scripts.memory_bytes
        )
