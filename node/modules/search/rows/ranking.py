"""Picks the first few of many matches, without sorting them all. Among equals, the older document wins.

`serials` break ties. A document's serial is lower the earlier it was indexed, and the lower one comes first.
"""

from __future__ import annotations

import heapq
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from shoal.node.modules.search.index.loops import FEW, match_loops
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers

_SORTED_WHOLE = 128
"""Up to this many matches, sorting all is quicker than partitioning them."""
MAX_INSERTED = 20
"""The compiled loops use an insertion sort, which suits only this many results."""
_RESERVES = 16
"""How many more than the wanted documents each heat ranks."""


def first_by_number(numbers: NDArray[np.floating[Any]] | None, serials: Ids, count: int) -> Ids:
    """Return the positions of the `count` lowest numbers, in order. NaN is last. With None, all are equal."""
    if numbers is not None and len(serials) <= FEW and count <= MAX_INSERTED:
        positions: Ids = match_loops.lowest(numbers, serials, count)
        return positions
    if len(serials) <= max(count, _SORTED_WHOLE):
        return (serials.argsort() if numbers is None else np.lexsort((serials, numbers)))[:count]
    if numbers is None:
        kept = serials.argpartition(count - 1)[:count]
        return kept[serials[kept].argsort()]
    partitioned = numbers.copy()
    partitioned.partition(count - 1)
    last = partitioned[count - 1]
    # `last` is the greatest number that is wanted. If it is NaN, which differs from itself, all are kept.
    kept = (numbers <= last).nonzero()[0] if last == last else np.arange(len(serials))
    # Many tie with `last`, so choose among those by their serials before the sort.
    if len(kept) > count + _SORTED_WHOLE:
        is_better = numbers[kept] < last if last == last else ~np.isnan(numbers)
        better = kept[is_better]
        equal = kept[~is_better]
        kept = np.concatenate((better, equal[first_by_number(None, serials[equal], count - len(better))]))
    return kept[np.lexsort((serials[kept], numbers[kept]))[:count]]


def first_matches(
    numbers: Any, highest_first: bool, ids: Ids, serials: Ids, newest_first: bool, count: int
) -> tuple[list[int], list[Any]]:
    """Like `first_by_number`, but `serials` are by id. Also returns the numbers, with None for NaN."""
    if len(ids) <= FEW and count <= MAX_INSERTED:
        return match_loops.first_matches(numbers, highest_first, ids, serials, newest_first, count)
    keys = -numbers if highest_first and numbers is not None else numbers
    positions = first_by_number(keys, -serials[ids] if newest_first else serials[ids], count)
    best = [] if numbers is None else numbers[positions].tolist()
    return positions.tolist(), [number if number == number else None for number in best]


def first_by_value(values: Sequence[Any], serials: Ids, count: int, is_descending: bool) -> Ids:
    """Like `first_by_number`, for strings. None is last in both directions."""
    by_serial = serials.argsort().tolist()
    present = [position for position in by_serial if values[position] is not None]
    first = (heapq.nlargest if is_descending else heapq.nsmallest)(count, present, key=values.__getitem__)
    if len(first) < count:
        first += [position for position in by_serial if values[position] is None][: count - len(first)]
    return np.array(first, np.int64)


def ranks_of(values: Sequence[Any], is_descending: bool) -> Numbers:
    """Return numbers that sort like these distinct values. None gets NaN."""
    present = [position for position, value in enumerate(values) if value is not None]
    ranks = np.full(len(values), np.nan)
    ranks[sorted(present, key=values.__getitem__, reverse=is_descending)] = np.arange(len(present))
    return ranks


class Heats:
    """Ranks many documents in batches, so that only the best of each need to be compared at the end.

    As in a race, each batch is a *heat*. Some documents may be gone by the end, so each heat also ranks
    reserves. All others share its last place.
    """

    def __init__(self, count: int) -> None:
        self._ranked = count + _RESERVES
        self._heats = 0

    def run(self, values: Sequence[Any], serials: Ids, is_descending: bool) -> Ids:
        """Rank one batch. Returns a number for each document, which encodes its heat and its place there."""
        places = np.full(len(serials), self._ranked)
        best = first_by_value(values, serials, self._ranked, is_descending)
        places[best] = np.arange(len(best))
        self._heats += 1
        numbers: Ids = (self._heats - 1) * (self._ranked + 1) + places
        return numbers

    def finalists(self, numbers: Ids, count: int) -> Mask:
        """Return which of these documents have fewer than `count` of the others ahead in their heat."""
        is_taken = np.zeros((self._heats, self._ranked + 1), np.bool_)
        is_taken.reshape(-1)[numbers] = True
        return (is_taken.cumsum(axis=1) <= count).reshape(-1)[numbers]
