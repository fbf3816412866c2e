"""`SortedSet.order` of a compiled sorted set, for plug-ins.

The pure class has its order in a `ScoreIndex`, which older plug-ins read. The compiled one has no such
object. `first` and `stop` are a half-open range of ranks.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.node.dataset.types.pure_sorted_sets import ScoreRange, SortedSet


class ScoreOrder:
    """A view of a sorted set with the methods of `ScoreIndex` that read ranges."""

    def __init__(self, owner: SortedSet) -> None:
        self._owner = owner

    def __iter__(self) -> Iterator[tuple[float, bytes]]:
        return iter(self._owner)

    def __reversed__(self) -> Iterator[tuple[float, bytes]]:
        return reversed(self._owner)

    def members(self, first: int, stop: int) -> list[bytes]:
        return self._owner.members(range(first, stop))

    def scores(self, first: int, stop: int) -> list[float]:
        return self._owner.scores_at(range(first, stop))

    def members_of_scores(self, low: float, high: float, low_open: bool, high_open: bool) -> list[bytes]:
        return self._owner.members_of_scores(ScoreRange(low, high, low_open, high_open))
