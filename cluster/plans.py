"""Which slots go where. The tool and a cluster that keeps its own layout follow the same plans."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING

from shoal.cluster.slots import SLOT_COUNT
from shoal.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from fractions import Fraction


@dataclass(frozen=True, slots=True)
class Move:
    """Slots to move from one node or shard to another, in ascending order. Both are ids."""

    source: str
    target: str
    slots: tuple[int, ...]


def even_ranges(count: int) -> list[tuple[int, int]]:
    """All slots cut into `count` ranges whose sizes differ by at most one."""
    edges = [(2 * SLOT_COUNT * index + count) // (2 * count) for index in range(count + 1)]
    return [(first, following - 1) for first, following in pairwise(edges)]


def apportion(total: int, weights: Sequence[Fraction | int]) -> list[int]:
    """Split `total` in proportion to the weights by largest remainder. Ties go to the first."""
    total_weight = sum(weights)
    exact = [divmod(total * weight, total_weight) for weight in weights]
    shares = [int(share) for share, _ in exact]
    by_remainder = sorted(range(len(shares)), key=lambda index: (-exact[index][1], index))
    for index in by_remainder[: total - sum(shares)]:
        shares[index] += 1
    return shares


def plan_transfer(sources: Mapping[str, Sequence[int]], target: str, count: int) -> list[Move]:
    """Take `count` slots from the sources in proportion to their sizes, lowest slots first."""
    if count <= 0:
        return []
    shares = apportion(count, [len(slots) for slots in sources.values()])
    return [
        Move(source, target, tuple(sorted(slots)[:share]))
        for (source, slots), share in zip(sources.items(), shares, strict=True)
        if share
    ]


def plan_drain(source: str, slots: Sequence[int], targets: Sequence[str]) -> list[Move]:
    """Divide a node's slots evenly among the targets."""
    edges = [len(slots) * index // len(targets) for index in range(len(targets) + 1)]
    return [
        Move(source, target, tuple(slots[start:end]))
        for target, (start, end) in zip(targets, pairwise(edges), strict=True)
        if start < end
    ]
