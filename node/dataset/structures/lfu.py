"""Eight-bit access counters for LFU eviction.

A linear counter would saturate at once, so the probability of an increment falls as the counter grows. A new
key starts at 5, reaches 6 on its first access and 255 after about a million. The counter drops by one for
every `lfu-decay-time` idle minutes, so that a key that was once popular can be evicted.

Under an LFU policy, an `LfuTable` replaces each plain dict of access times. The same statement,
`last_access[key] = steady_ms`, records an access in both, so other policies pay nothing for LFU.

Source: Redis's "Key eviction" page.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from random import Random

NEW = 5
"""High enough that a new key has a chance to be accessed before it is evicted."""

MAX_COUNT = 255
MINUTE_MS = 60_000


@dataclass(slots=True)
class LfuSettings:
    """`lfu-log-factor`, `lfu-decay-time` and the random generator for increments."""

    rng: Random
    log_factor: int = 10
    decay_minutes: int = 1

    def decayed(self, count: int, idle_ms: int) -> int:
        """Return the counter after `idle_ms` without an access."""
        if not self.decay_minutes:
            return count
        return max(count - idle_ms // MINUTE_MS // self.decay_minutes, 0)

    def increased(self, count: int) -> int:
        """Return the counter after one more access."""
        if count == MAX_COUNT:
            return count
        chance = 1 / (max(count - NEW, 0) * self.log_factor + 1)
        return count + (self.rng.random() < chance)


class LfuTable(dict[bytes, int]):
    """Maps each key to its last access and its counter at that time, packed as `steady_ms << 8 | count`."""

    __slots__ = ("settings",)

    def __init__(self, settings: LfuSettings, times: Iterable[tuple[bytes, int]] = ()) -> None:
        super().__init__((key, at_ms << 8 | NEW) for key, at_ms in times)
        self.settings = settings

    def __setitem__(self, key: bytes, steady_ms: int) -> None:
        """Record an access. An unknown key gets the initial count."""
        packed = self.get(key)
        count = NEW if packed is None else self.settings.increased(self.count(key, steady_ms))
        super().__setitem__(key, steady_ms << 8 | count)

    def put(self, key: bytes, steady_ms: int, count: int) -> None:
        """Set a key's count."""
        super().__setitem__(key, steady_ms << 8 | count)

    def restore(self, key: bytes, packed: int) -> None:
        """Store an entry unchanged, without counting an access."""
        super().__setitem__(key, packed)

    def count(self, key: bytes, steady_ms: int) -> int:
        """Return the key's counter after decay."""
        packed = self.get(key, steady_ms << 8 | NEW)
        return self.settings.decayed(packed & 255, steady_ms - (packed >> 8))

    @staticmethod
    def access_time(packed: int) -> int:
        """Extract the time of the last access from an entry."""
        return packed >> 8

    def times(self) -> dict[bytes, int]:
        """Return a plain table of access times."""
        return {key: self.access_time(packed) for key, packed in self.items()}
