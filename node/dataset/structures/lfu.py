"""Eight-bit access counters for LFU eviction.

A linear counter would saturate at once, so the probability of an increment falls as the counter grows. A new
key starts at 5, reaches 6 on its first access and 255 after about a million. The counter drops by one for
every `lfu-decay-time` idle minutes, so that a key that was once popular can be evicted.

Source: Redis's "Key eviction" page.
"""

from __future__ import annotations

from random import Random

from shoal.support.lazy_dataclasses import dataclass

NEW = 5
"""High enough that a new key has a chance to be accessed before it is evicted."""

MAX_COUNT = 255
MINUTE_MS = 60_000
IDLE_BITS = 44
"""Enough for any idle time in milliseconds."""


@dataclass(slots=True)
class LfuSettings:
    """`lfu-log-factor`, `lfu-decay-time` and the random generator for increments."""

    rng: Random
    log_factor: int = 10
    decay_minutes: int = 1

    def decayed(self, count: int, idle_ms: int) -> int:
        """Return the counter after `idle_ms` without an access."""
        if not self.decay_minutes or idle_ms < MINUTE_MS:
            return count
        return max(count - idle_ms // MINUTE_MS // self.decay_minutes, 0)

    def increased(self, count: int) -> int:
        """Return the counter after one more access."""
        if count == MAX_COUNT:
            return count
        chance = 1 / (max(count - NEW, 0) * self.log_factor + 1)
        return count + (self.rng.random() < chance)
