"""Shrinks the process while it is much larger than the memory that it uses.

It has the C library return its free pages. With `activedefrag`, a pass moves all keys first, because the
allocators do not tell which are worth moving. `dataset/native/key_moves.pyx` explains why that helps. Waste
that an attempt could not remove starts no other attempt. *Waste* is defined by `_wasted_bytes`.
"""

from __future__ import annotations

import gc
from time import perf_counter

import trio

from shoal.node.runtime.idle_mode import IdleMode
from shoal.node.runtime.process.clock import steady_ms
from shoal.node.runtime.process.memory import resident_bytes
from shoal.node.runtime.process.trimming import trim_heap
from shoal.node.server.server import Server

CHECK_SECONDS = 1.0
KEYS_PER_BATCH = 256

MIN_TRIMMED_BYTES = 4 << 20
MIN_TRIMMED_SHARE = 0.25
"""Trimming waits for this much new waste, and for this share of the used memory."""
MAX_TRIMMING_SHARE = 0.01
"""Trimming blocks the node, so it takes at most this share of the time."""
MAX_COLLECTED_BYTES = 1 << 20
"""A full collection empties Python's free lists, which hold memory too. It is quick only with little data."""


class Defragmenter:
    """The task that trims the heap, and moves keys as `activedefrag` and `active-defrag-*` ask."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._config = server.config
        self._statistics = server.statistics
        self._after_trim = self._after_pass = 0
        """The least waste since the last trim, and since the last pass. Only waste above it counts as new."""
        self._peak = 0
        """The most data since the last trim. Deleting most of it frees pages even if the waste shrinks."""

    async def run(self, idle_mode: IdleMode) -> None:
        """Check the waste each second while the node is active, and run a pass or trim if that is due."""
        server = self._server
        checked_ms = 0
        while True:
            await idle_mode.wait_for_activity(checked_ms)
            await trio.sleep(CHECK_SECONDS)
            checked_ms = steady_ms()
            # These are the flushed keys and large values that are still being freed in the background.
            is_freeing = server.keyspace.discarded or server.keyspace.discarded_values
            if is_freeing or server.loading or server.cron_is_paused:
                continue
            wasted = self._wasted_bytes()
            used = server.memory.counted_bytes()
            self._after_trim = min(self._after_trim, wasted)
            self._after_pass = min(self._after_pass, wasted)
            self._peak = max(self._peak, used)
            if self._config.activedefrag and (effort := self._needed_effort(wasted, used)):
                await self._run_pass(effort)
                await self._trim()
                self._after_pass = self._after_trim
            elif (
                wasted - self._after_trim > max(MIN_TRIMMED_BYTES, MIN_TRIMMED_SHARE * used)
                or self._peak > 2 * used
            ):
                await self._trim()

    async def _trim(self) -> None:
        """Return free pages to the system, and then sleep long enough to keep to `MAX_TRIMMING_SHARE`."""
        began = perf_counter()
        if self._server.keyspace.data_bytes < MAX_COLLECTED_BYTES:
            gc.collect()
        trim_heap()
        self._after_trim = self._wasted_bytes()
        self._peak = self._server.memory.counted_bytes()
        await trio.sleep((perf_counter() - began) / MAX_TRIMMING_SHARE)

    def _wasted_bytes(self) -> int:
        """Return the resident memory that the startup, the counted memory and the jobs do not explain.

        The counted memory is what `maxmemory` limits. The jobs are replication, the AOF and the like. The
        result includes the clients, because there may be too many to add them up each second.
        """
        memory = self._server.memory
        return max(resident_bytes() - memory.startup_bytes - memory.counted_bytes() - memory.job_bytes(), 0)

    def _needed_effort(self, wasted: int, used: int) -> int:
        """The percentage of the time that a pass should take, or 0 if none is needed."""
        config = self._config
        lower = config.active_defrag_threshold_lower
        upper = config.active_defrag_threshold_upper
        is_new = (wasted - self._after_pass) * 100 > used * max(lower, 1)
        if wasted < config.active_defrag_ignore_bytes or not is_new:
            return 0
        # The effort rises linearly from its minimum at the lower threshold to its maximum at the upper.
        severity = min((wasted * 100 / used - lower) / max(upper - lower, 1), 1)
        least = config.active_defrag_cycle_min
        most = config.active_defrag_cycle_max
        return least + round(severity * max(most - least, 0))

    async def _run_pass(self, effort: int) -> None:
        """Move the keys of all databases to new memory, in slices that take `effort` percent of the time."""
        statistics = self._statistics
        statistics.defrag_effort = effort
        for database in self._server.keyspace.databases:
            position: tuple[int, int] | None = (0, 0)
            while position is not None and database.store and self._config.activedefrag:
                began = perf_counter()
                ends = began + self._config.active_defrag_cycle_us / 1e6
                while True:
                    position, moved = database.store.move_keys(position, KEYS_PER_BATCH)
                    statistics.defrag_moves += moved
                    if position is None or perf_counter() >= ends:
                        break
                await self._rest(perf_counter() - began, effort)
        statistics.defrag_effort = statistics.defrag_pass_seconds = 0

    async def _rest(self, worked_seconds: float, effort: int) -> None:
        """Sleep so that the work was `effort` percent of the time, and count both in the statistics."""
        seconds = worked_seconds * 100 / effort
        self._statistics.defrag_seconds += seconds
        self._statistics.defrag_pass_seconds += seconds
        await trio.sleep(seconds - worked_seconds)
