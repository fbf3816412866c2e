"""The centroids of a t-digest, and the estimates that they give.

A centroid stands for `weight` observations around its `mean`. Between two centroids, the estimates are
linear. A centroid of weight 1 is a known observation, so nothing is spread around it.
"""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from itertools import accumulate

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


def _share(value: float, low: float, high: float) -> float:
    """How far a value is on the way from `low` to `high`."""
    if math.isinf(high - low):
        return (value / 2 - low / 2) / (high / 2 - low / 2)
    return (value - low) / (high - low)


class Estimates:
    """Answers queries from sorted centroids. Without any, most answers are NaN.

    Like Redis, it asks for them only if it needs them, since that compresses the digest.
    """

    def __init__(self, view: Callable[[], Centroids], total: float, minimum: float, maximum: float) -> None:
        self._view, self._total, self._minimum, self._maximum = view, total, minimum, maximum

    @cached_property
    def _means(self) -> Sequence[float]:
        return self._view().means

    @cached_property
    def _weights(self) -> Sequence[float]:
        return self._view().weights

    @cached_property
    def _before(self) -> list[float]:
        return list(accumulate(self._weights, initial=0.0))

    def _center(self, index: int) -> float:
        return self._before[index] + self._weights[index] / 2

    def quantile(self, fraction: float) -> float:
        means, weights, position = self._means, self._weights, fraction * self._total
        if len(means) < 2:
            return means[0] if means else math.nan
        if position < 1:
            return self._minimum
        if position < weights[0] / 2:  # one of its observations is the minimum
            return self._minimum + (position - 1) / (weights[0] / 2 - 1) * (means[0] - self._minimum)
        if (rest := self._total - position) < 1 or (rest == 1 and weights[-1] > 1):
            return self._maximum
        if rest <= weights[-1] / 2:
            return self._maximum - (rest - 1) / (weights[-1] / 2 - 1) * (self._maximum - means[-1])
        left = min(bisect_right(self._before, position) - 1, len(means) - 1)  # the centroid at the position
        right = min(left + (self._center(left) <= position), len(means) - 1)
        return self._between(right - 1, right, position)

    def _between(self, left: int, right: int, position: float) -> float:
        low, high = self._means[left], self._means[right]
        passed, ahead = position - self._center(left), self._center(right) - position
        if self._weights[left] == 1:
            if passed < 0.5:
                return low
            passed -= 0.5
        if self._weights[right] == 1:
            if ahead <= 0.5:
                return high
            ahead -= 0.5
        return max(min(high, (low * ahead + high * passed) / (ahead + passed)), low)

    def cdf(self, value: float) -> float:
        """Return the fraction of the observations that are smaller, plus half of the equal ones."""
        means, weights, total = self._means, self._weights, self._total
        if not means:
            return math.nan
        if not self._minimum <= value <= self._maximum:
            return float(value > self._maximum)
        if len(means) == 1:
            return 0.5
        if value < means[0]:
            return _tail(_share(value, self._minimum, means[0]), weights[0]) / total
        if value > means[-1]:
            return 1 - _tail(1 - _share(value, means[-1], self._maximum), weights[-1]) / total
        first, end = bisect_left(means, value), bisect_right(means, value)
        if first == end:
            return self._weight_below(first - 1, first, value) / total
        if first == len(means) - 1:
            return 1 - 0.5 / total
        return (self._before[first] + self._before[end]) / 2 / total

    def _weight_below(self, left: int, right: int, value: float) -> float:
        low, high = self._means[left], self._means[right]
        start = self._center(left) + (self._weights[left] == 1) / 2
        span = self._center(right) - (self._weights[right] == 1) / 2 - start
        step = span * (value - low) / (high - low)
        return start + (step if 0 < step < math.inf else span * _share(value, low, high))

    def rank(self, value: float, is_reversed: bool) -> int:
        """Return -1 for a value before the first observation, and -2 if there is none."""
        total = int(self._total)
        if not total:
            return -2
        if not self._minimum <= value <= self._maximum:
            return -1 if (value > self._maximum) is is_reversed else total
        fraction, whole = math.modf(self.cdf(value) * total)
        return total - int(whole) - (fraction >= 0.5) if is_reversed else int(whole) + (fraction > 0.5)

    def by_rank(self, rank: int, is_reversed: bool) -> float:
        if not self._total:
            return math.nan
        if rank == 0:
            return self._maximum if is_reversed else self._minimum
        if rank >= self._total:
            return -math.inf if is_reversed else math.inf
        return self.quantile((self._total - rank - 1 if is_reversed else rank) / self._total)

    def trimmed_mean(self, low: float, high: float) -> float:
        if len(self._means) == 1:
            return self._means[0]
        start, end = math.floor(self._total * low), math.ceil(self._total * high)
        total = count = 0.0
        for mean, weight, before in zip(self._means, self._weights, self._before, strict=False):
            if before >= end:
                break
            kept = min(end - before, weight - min(max(start - before, 0), weight))
            total, count = total + mean * kept, count + kept
        return total / count if count else math.nan


def _tail(share: float, weight: float) -> float:
    """The weight between an extreme observation and a value on the way to the nearest centroid."""
    return 1 + share * (weight / 2 - 1) if share else 0.5
