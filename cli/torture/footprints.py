"""What a node that is never killed holds over time, and whether that stays level. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate

from shoal.cli.torture.plan import Settings

MEGABYTE = 1 << 20
_WARM_UP_BYTES = 8 * MEGABYTE
"""A node imports some code only when it first needs it, and its caches of migrations fill slowly."""


@dataclass(frozen=True, slots=True)
class Footprint:
    """Measured between two faults. `time` is in seconds since the round began."""

    time: float
    role: str
    resident_bytes: int
    data_bytes: int
    """The dataset and the replication backlog."""
    descriptors: int | None
    """Known only on Linux."""


def find_leaks(footprints: Sequence[Footprint], settings: Settings) -> list[str]:
    """Say what has grown by more than the node's work explains."""
    leaks = []
    # A replica holds two datasets during a full sync, and the allocator may keep that memory.
    peaks = accumulate((each.data_bytes for each in footprints), max)
    memory = _rise([each.resident_bytes - 2 * peak for each, peak in zip(footprints, peaks, strict=True)])
    if memory > _WARM_UP_BYTES:
        leaks.append(f"{memory / MEGABYTE:.1f} MB beyond its data")
    descriptors = _rise([each.descriptors for each in footprints if each.descriptors is not None])
    # Each client may come to this node, and the links to and from other nodes open on demand.
    if descriptors > settings.clients + 4 * settings.data_nodes:
        leaks.append(f"{descriptors:,} descriptors")
    return leaks


def _rise(values: Sequence[int]) -> int:
    """How far the whole last third lies above the first. A leak raises the floor, and a peak does not."""
    third = len(values) // 3
    return min(values[-third:]) - max(values[:third]) if third else 0
