"""Moves of slots, and the arithmetic of shares, for the tool and for a cluster that keeps its own layout."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING

from shoal.cluster.slots import SLOT_COUNT
from shoal.support.lazy_dataclasses import dataclass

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


def level(sizes: Sequence[int], total: int) -> list[int]:
    """Bring the sum to `total`, by taking only from the largest, or by adding only to the smallest.

    Of equal sizes, the first changes first.
    """
    missing = total - sum(sizes)
    if missing < 0:
        return [-size for size in level([-size for size in sizes], -total)]
    # For each count, the mean of that many smallest sizes if they got all that is missing.
    means = [(subtotal + missing) // count for count, subtotal in enumerate(accumulate(sorted(sizes)), 1)]
    floor = min(means, default=0)
    leveled = [max(size, floor) for size in sizes]
    lowest = [index for index, size in enumerate(leveled) if size == floor]
    for index in lowest[: total - sum(leveled)]:
        leveled[index] += 1
    return leveled


def plan_moves(slots: Mapping[str, Sequence[int]], surplus: Mapping[str, int]) -> list[Move]:
    """Plan the moves that bring each node's surplus of slots to zero.

    The largest deficit is filled from the largest surplus, lowest slots first.
    """
    left = dict(surplus)
    order = deque(sorted(left, key=left.__getitem__))
    spare = {node: sorted(slots[node]) for node in slots}
    moves: list[Move] = []
    while order and left[order[0]] < 0 < left[order[-1]]:
        target = order[0]
        source = order[-1]
        count = min(-left[target], left[source])
        moves.append(Move(source, target, tuple(spare[source][:count])))
        del spare[source][:count]
        left[target] += count
        left[source] -= count
        if not left[target]:
            order.popleft()
        if not left[source]:
            order.pop()
    return moves
