"""The t-digest as a value, and how its replicas stay equal.

The problem: a query or a save needs compressed centroids, and later estimates depend on when a digest was
compressed. Redis compresses it on the spot, so a read changes the primary's value and no replica's.

The rule: a read only keeps the compressed centroids as a *view*. The next write on the primary adopts the
view, and first sends the replicas a query. A query that comes from the primary compresses the digest, in
Shoal as in Redis. A replica never adopts the views of its own clients.

The cases:
- A full sync saves the view. The next write compresses the digest on all other nodes.
- A loaded digest counts as viewed, because the replicas of a restarted primary may not have compressed it.
- A replica that restarts from its own snapshot has compressed its digests once more than its primary. Redis's
  format has no place for uncompressed centroids. It has the same observations, and estimates as good.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Iterator, Sequence
from typing import Self

from shoal.node.modules.probabilistic.centroids import Centroids
from shoal.node.modules.probabilistic.loops import centroid_loops
from shoal.node.modules.probabilistic.sketch import MAX_COUNT, require
from shoal.plugin import Item, Items, Loading, ModuleValue, data_type

MAX_OBSERVATIONS = 1 << 52
"""Up to here, a double counts in halves."""
CENTROID_BYTES, OVERHEAD_BYTES = 16, 400


def capacity_for(compression: int) -> int:
    return 6 * compression + 10


@data_type("TDIS-TYPE")
class TDigest(ModuleValue):
    __slots__ = ("centroids", "compression", "maximum", "minimum", "view")

    saves_while_changing = True
    is_built_in = True

    def __init__(self, compression: int) -> None:
        self.compression = compression
        self.minimum, self.maximum = sys.float_info.max, -sys.float_info.max
        self.centroids = Centroids((), (), 0)
        self.view: Centroids | None = None

    def viewed(self) -> Centroids:
        if self.view is None:
            self.view = self.centroids.compressed(self.compression)
        return self.view

    def estimates(self) -> centroid_loops.Estimates:
        return centroid_loops.Estimates(self.viewed, self.centroids.total, self.minimum, self.maximum)

    def compress(self) -> None:
        self.centroids, self.view = self.viewed(), None

    def add(self, means: Sequence[float], weights: Sequence[float]) -> None:
        self.view, start, limit = None, 0, capacity_for(self.compression) - 1
        while start < len(means):
            if len(self.centroids.means) >= limit:
                self.compress()
            centroids = self.centroids
            end = start + max(limit - len(centroids.means), 1)
            centroids.means.extend(means[start:end])
            centroids.weights.extend(some := weights[start:end])
            centroids.total += sum(some)
            start = end
        if means:
            self.minimum, self.maximum = min(self.minimum, min(means)), max(self.maximum, max(means))

    def add_one(self, value: float) -> None:
        """A quicker `add` for one observation, which is what most commands have."""
        self.view = None
        if len(self.centroids.means) >= capacity_for(self.compression) - 1:
            self.compress()
        self.centroids.means.append(value)
        self.centroids.weights.append(1.0)
        self.centroids.total += 1.0
        if not self.minimum <= value <= self.maximum:
            self.minimum, self.maximum = min(self.minimum, value), max(self.maximum, value)

    def copied(self) -> Self:
        copy = type(self)(self.compression)
        copy.minimum, copy.maximum, copy.centroids = self.minimum, self.maximum, self.centroids.copied()
        if self.view is not None:
            copy.viewed()
        return copy

    def memory_bytes(self) -> int:
        """It includes room for a view, since a read is not counted."""
        count = len(self.centroids.means)
        return OVERHEAD_BYTES + CENTROID_BYTES * (count + min(count, self.compression))

    def effort(self) -> int:
        return 2 * len(self.centroids.means)

    def save(self) -> Iterator[Item]:
        view = self.viewed()
        head = float(self.compression), self.minimum, self.maximum, capacity_for(self.compression)
        counts = len(view.means), 0, view.compressions, float(view.total), 0.0
        return iter((*head, *counts, *view.means, *view.weights))

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        compression, minimum, maximum = yield from _doubles(items, 3)
        capacity = yield from items.signed()
        merged = yield from items.signed()
        unmerged = yield from items.signed()
        compressions = yield from items.signed()
        yield from _doubles(items, 2)  # the sums of the weights
        require(1 <= compression < 1 << 28 and capacity == capacity_for(int(compression)), "the compression")
        require(0 <= merged <= capacity and 0 <= compressions < MAX_COUNT, "the number of centroids")
        means = yield from _doubles(items, merged)
        weights = yield from _doubles(items, merged)
        if unmerged and not merged:  # Redis fails to save the centroid of a single observation
            means, weights = [minimum], [1.0]
        require(all(weight >= 0 and weight.is_integer() for weight in weights), "a weight")
        require(sum(weights) <= MAX_OBSERVATIONS, "the number of observations")
        pairs = sorted(
            (pair for pair in zip(means, weights, strict=True) if pair[1]), key=lambda pair: pair[0]
        )
        digest = cls(int(compression))
        digest.view = digest.centroids = Centroids(
            (mean for mean, _ in pairs), (weight for _, weight in pairs), compressions
        )
        if pairs:
            digest.minimum, digest.maximum = min(minimum, pairs[0][0]), max(maximum, pairs[-1][0])
        return digest


def _doubles(items: Items, count: int) -> Loading[list[float]]:
    numbers = []
    for _ in range(count):
        numbers.append((yield from items.double()))
        require(math.isfinite(numbers[-1]), "a number")
    return numbers
