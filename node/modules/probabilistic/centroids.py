"""The centroids of a t-digest. Each stands for `weight` observations around its `mean`."""

from __future__ import annotations

from array import array
from collections.abc import Iterable

from shoal.node.modules.probabilistic.loops import centroid_loops


class Centroids:
    """The first `merged` centroids are sorted. Later ones wait for the next compression."""

    __slots__ = ("compressions", "means", "merged", "total", "weights")

    def __init__(self, means: Iterable[float], weights: Iterable[float], compressions: int) -> None:
        self.means, self.weights = array("d", means), array("d", weights)
        self.merged, self.total, self.compressions = len(self.means), sum(self.weights), compressions

    def copied(self) -> Centroids:
        copy = Centroids(self.means, self.weights, self.compressions)
        copy.merged = self.merged
        return copy

    def compressed(self, compression: int) -> Centroids:
        """Return sorted centroids, which may be these. Nothing changes."""
        if self.merged == len(self.means) or self.total <= 1:
            return self
        means, weights = self.means.tolist(), self.weights.tolist()
        centroid_loops.compress(means, weights, self.total, compression)
        return Centroids(means, weights, self.compressions + 1)
