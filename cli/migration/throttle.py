"""Keeps a plan's rate limit where no source does, by waiting between batches and migrations."""

from __future__ import annotations

import trio

from shoal.support.pacing import Pace

GROUP_SECONDS = 2
"""How much of the limit one migration or group of open slots takes. Redis and Valkey fork for each."""
BATCH_SECONDS = 0.1
"""How much of the limit one MIGRATE takes."""


class Throttle:
    """`rate` is in bytes per second. With 0, nothing waits."""

    def __init__(self, rate: int) -> None:
        self.rate = rate
        self._pace: Pace | None = None
        self._is_lifted = trio.Event()

    def start(self) -> None:
        """Begin the schedule, so that the time until now earns no bytes."""
        if self.rate:
            self._pace = Pace(self.rate, trio.current_time(), slack=GROUP_SECONDS)

    def spend(self, size: float) -> None:
        if self._pace is not None:
            self._pace.spend(size, trio.current_time())

    async def wait(self) -> None:
        """Wait until the bytes so far are within the limit."""
        if self._pace is not None:
            with trio.move_on_after(self._pace.delay(trio.current_time())):
                await self._is_lifted.wait()

    def keys_per_batch(self, wanted: int, key_bytes: float) -> int:
        """Cut a batch of keys with this average size down to what the limit allows at once."""
        if self._pace is None or not key_bytes:
            return wanted
        return max(min(wanted, int(self.rate * BATCH_SECONDS / key_bytes)), 1)

    def lift(self) -> None:
        """End the limit, and any wait."""
        self._pace = None
        self._is_lifted.set()
