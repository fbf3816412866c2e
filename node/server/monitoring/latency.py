"""Latency spikes by event, and latency histograms by command.

Bucket n of a histogram counts the calls that took at least 2**(n-1) and less than 2**n microseconds. That
costs one addition per command and is precise enough to show a change. For the same reason, a microsecond
counts as 1,024 nanoseconds here.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from dataclasses import field
from itertools import accumulate

from shoal.support.lazy_dataclasses import dataclass

SAMPLES_KEPT = 160


@dataclass(slots=True)
class LatencyEvent:
    """The latest spikes of one kind, as (unix seconds, milliseconds), oldest first."""

    samples: deque[tuple[int, int]] = field(default_factory=lambda: deque(maxlen=SAMPLES_KEPT))
    worst_ms: int = 0

    def record(self, now: int, milliseconds: int) -> None:
        """Record a spike. Only the worst of each second is kept."""
        self.worst_ms = max(self.worst_ms, milliseconds)
        if self.samples and self.samples[-1][0] == now:
            milliseconds = max(milliseconds, self.samples.pop()[1])
        self.samples.append((now, milliseconds))


class LatencyMonitor:
    """The spikes of each event, such as `command` or `expire-cycle`."""

    def __init__(self) -> None:
        self.events: dict[str, LatencyEvent] = {}

    def record(self, event: str, now: int, milliseconds: int) -> None:
        self.events.setdefault(event, LatencyEvent()).record(now, milliseconds)

    def reset(self, events: Sequence[str]) -> int:
        """Reset these events, or all if none is given. Returns how many existed."""
        forgotten = self.events.keys() & (events or self.events)
        for event in forgotten:
            del self.events[event]
        return len(forgotten)


def percentiles_us(histogram: Sequence[int], percents: Sequence[float]) -> tuple[int, ...]:
    """An upper bound, a power of two, of each percentile in microseconds. There must have been a call."""
    seen = list(accumulate(histogram))
    # `or 1` makes percentile 0 the first bucket that has a call.
    return tuple([1 << bisect_left(seen, seen[-1] * percent / 100 or 1) for percent in percents])


def cumulative(histogram: Sequence[int]) -> list[tuple[int, int]]:
    """Pairs of an upper bound in microseconds and the number of calls below it, for non-empty buckets."""
    rows: list[tuple[int, int]] = []
    seen = 0
    for bucket, count in enumerate(histogram):
        if count:
            seen += count
            rows.append((1 << bucket, seen))
    return rows
