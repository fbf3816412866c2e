# cython: annotation_typing=False
"""Merges the centroids of a t-digest (Dunning and Ertl, 2019), and estimates from them.

Between two centroids, the estimates are linear. A centroid of weight 1 is a known observation, so nothing is
spread around it.

To *compress* is to sort the centroids and merge neighbors. The `compression` sets how many may remain.
"""

from __future__ import annotations

import math
import sys
from array import array
from bisect import bisect_left, bisect_right

from shoal.node.modules import array_casts

CENTROID_BYTES = 16

_OVERHEAD_BYTES = 400
_NO_NUMBERS = array("d")
_LARGEST = sys.float_info.max
_TWO_PI = 6.283185307179586
_NAN = float("nan")
_INFINITY = float("inf")
_MAX_QUICKSORT = 6144
"""Quicksort can take quadratic time. This is enough for a compression of 1,000."""


def capacity_for(compression: int) -> int:
    """Return how many centroids a digest has room for, as in Redis."""
    return 6 * compression + 10


class Centroids:
    """Each centroid stands for `weight` observations around its `mean`.

    The first `merged` are sorted. Later ones wait for the next compression.
    """

    __slots__ = ("compressions", "means", "merged", "total", "weights")

    def __init__(self, means: array[float], weights: array[float], compressions: int) -> None:
        self.means = means
        self.weights = weights
        self.merged = len(means)
        self.total = _sum(weights)
        self.compressions = compressions

    def copied(self) -> Centroids:
        copy = Centroids(self.means[:], self.weights[:], self.compressions)
        copy.merged = self.merged
        return copy

    def compressed(self, compression: int) -> Centroids:
        """Return sorted centroids, which may be these. Nothing changes."""
        if self.merged == len(self.means) or self.total <= 1:  # a merge divides by log(total)
            return self
        if len(self.means) != len(self.weights):
            raise ValueError("a centroid has no weight")
        means, weights = _sorted(self.means, self.weights)
        mean_at = array_casts.doubles(means)
        weight_at = array_casts.doubles(weights)
        count = _merge_neighbors(mean_at, weight_at, len(means), self.total, compression)
        return Centroids(means[:count], weights[:count], self.compressions + 1)


class Digest:
    """The observations of a t-digest.

    `view` caches the compressed centroids for reads, which must not change `centroids` (see `t_digest.py`).
    """

    __slots__ = ("centroids", "compression", "maximum", "minimum", "view")

    def __init__(self, compression: int) -> None:
        self.compression = compression
        self.minimum = _LARGEST
        self.maximum = -_LARGEST
        self.centroids = Centroids(_NO_NUMBERS[:], _NO_NUMBERS[:], 0)
        self.view: Centroids | None = None

    def memory_bytes(self) -> int:
        """Return the digest's memory. It includes room for a view, since a read causes no recount."""
        count = len(self.centroids.means)
        return _OVERHEAD_BYTES + CENTROID_BYTES * (count + min(count, self.compression))

    def viewed(self) -> Centroids:
        """Return the compressed centroids, and keep them as the view. `centroids` stays as it is."""
        if self.view is None:
            self.view = self.centroids.compressed(self.compression)
        return self.view

    def estimates(self) -> Estimates:
        return Estimates(self)

    def compress(self) -> None:
        """Replace the centroids with their compressed form."""
        self.centroids = self.viewed()
        self.view = None

    def add(self, means: array[float], weights: array[float]) -> None:
        """Add centroids, and compress whenever the digest is full."""
        self.view = None
        limit = capacity_for(self.compression) - 1
        start = 0
        while start < len(means):
            if len(self.centroids.means) >= limit:
                self.compress()
            end = start + max(limit - len(self.centroids.means), 1)
            added = weights[start:end]
            self.centroids.means.extend(means[start:end])
            self.centroids.weights.extend(added)
            self.centroids.total += _sum(added)
            start = end
        mean_at = array_casts.doubles(means)
        for index in range(len(means)):
            self._extend_range(mean_at[index])

    def observe(self, values: list[float]) -> None:
        """Like `add`, for single observations."""
        self.view = None
        limit = capacity_for(self.compression) - 1
        for value in values:
            if len(self.centroids.means) >= limit:
                self.compress()
            self.centroids.means.append(value)
            self.centroids.weights.append(1.0)
            self.centroids.total += 1.0
            self._extend_range(value)

    def _extend_range(self, value: float) -> None:
        """Widen `minimum` and `maximum` to include a value."""
        if not self.minimum <= value <= self.maximum:
            self.minimum = min(self.minimum, value)
            self.maximum = max(self.maximum, value)


def _sum(numbers: array[float]) -> float:
    number_at = array_casts.doubles(numbers)
    total = 0.0
    for index in range(len(numbers)):
        total += number_at[index]
    return total


def _sorted(means: array[float], weights: array[float]) -> tuple[array[float], array[float]]:
    """Return copies in the order of the means."""
    if len(means) > _MAX_QUICKSORT:
        order = sorted(range(len(means)), key=means.__getitem__)
        return array("d", map(means.__getitem__, order)), array("d", map(weights.__getitem__, order))
    means = means[:]
    weights = weights[:]
    _quicksort(array_casts.doubles(means), array_casts.doubles(weights), 0, len(means) - 1, -_INFINITY)
    return means, weights


def _merge_neighbors(
    means: array[float], weights: array[float], count: int, total: float, compression: float
) -> int:
    """Merge sorted centroids in place, and return their new count.

    A centroid joins the one before it if their joint weight is within the limit, which is proportional to
    q * (1 - q) at both of their outer quantiles. So centroids near the ends stay small.
    """
    scale = compression / (_TWO_PI * total * math.log(total))
    last = 0  # the centroid that is being built
    before = 0.0  # the weight before it
    for index in range(1, count):
        mean = means[index]
        weight = weights[index]
        last_mean = means[last]
        last_weight = weights[last]
        joint = last_weight + weight
        low = before / total
        high = (before + joint) / total
        shift = (mean - last_mean) * weight / joint
        if joint * scale <= low * (1 - low) and joint * scale <= high * (1 - high):
            if math.isinf(shift):  # it has overflowed, so divide first
                shift = (mean / joint - last_mean / joint) * weight
            means[last] = min(last_mean + shift, mean)  # rounding must not break the order
            weights[last] = joint
        else:
            before += last_weight
            last += 1
            means[last] = mean
            weights[last] = weight
    return last + 1


def _quicksort(means: array[float], weights: array[float], first: int, last: int, floor: float) -> None:
    """Sort the centroids from `first` to `last` by their means, in place.

    The order of equal means decides which are merged. With these pivots, it is the same as in Redis. No mean
    of the range is below `floor`, so a pivot that equals it needs no scan.
    """
    while last - first > 1:
        _swap(means, weights, (first + last) >> 1, last)
        pivot = means[last]
        border = first
        for index in range(first, last if pivot > floor else first):
            mean = means[index]
            if mean < pivot:
                _swap(means, weights, border, index)
                border += 1
        _swap(means, weights, border, last)
        if border - first < last - border:  # only the smaller side needs the stack
            _quicksort(means, weights, first, border - 1, floor)
            first = border + 1
            floor = pivot
        else:
            _quicksort(means, weights, border + 1, last, pivot)
            last = border - 1
    if first < last and means[first] > means[last]:
        _swap(means, weights, first, last)


def _swap(means: array[float], weights: array[float], one: int, other: int) -> None:
    means[one], means[other] = means[other], means[one]
    weights[one], weights[other] = weights[other], weights[one]


# --- estimates -----------------------------------------------------------------------------------------


def _share(value: float, low: float, high: float) -> float:
    """Return how far a value is on the way from `low` to `high`, from 0 to 1. Halving avoids an overflow."""
    if math.isinf(high - low):
        return (value / 2 - low / 2) / (high / 2 - low / 2)
    return (value - low) / (high - low)


class Estimates:
    """Answers queries from sorted centroids. Without any, most answers are NaN.

    Like Redis, it asks for them only if it needs them, since that compresses the digest.
    """

    __slots__ = ("_before", "_digest", "_is_loaded", "_maximum", "_means", "_minimum", "_total", "_weights")

    def __init__(self, digest: Digest) -> None:
        self._digest = digest
        self._total = digest.centroids.total
        self._minimum = digest.minimum
        self._maximum = digest.maximum
        self._is_loaded = False

    def _load(self) -> None:
        """Fetch the digest's view, and compute the running sums of its weights."""
        view = self._digest.viewed()
        self._means: array[float] = view.means
        self._weights: array[float] = view.weights
        self._before: array[float] = self._weights[:]
        """The weight before each centroid, and then the total."""
        self._before.append(0.0)
        sums = array_casts.doubles(self._before)
        total = 0.0
        for index in range(len(self._before)):
            sums[index], total = total, total + sums[index]  # each weight gives way to the sum before it
        self._is_loaded = True

    def _center(self, index: int) -> float:
        """Return the weight up to the middle of a centroid, which is the position of its mean."""
        before = self._before[index]
        weight = self._weights[index]
        return before + weight / 2

    def quantile(self, fraction: float) -> float:
        """Estimate the value below which this fraction of the observations lies."""
        if not self._is_loaded:
            self._load()
        means = self._means
        count = len(self._means)
        position = fraction * self._total
        if count < 2:
            return means[0] if count else _NAN
        if position < 1:
            return self._minimum
        weight = self._weights[0]
        if position < weight / 2:  # one of its observations is the minimum
            return self._minimum + (position - 1) / (weight / 2 - 1) * (means[0] - self._minimum)
        rest = self._total - position
        weight = self._weights[-1]
        if rest < 1 or (rest == 1 and weight > 1):
            return self._maximum
        if rest <= weight / 2:
            return self._maximum - (rest - 1) / (weight / 2 - 1) * (self._maximum - means[-1])
        left = min(bisect_right(self._before, position) - 1, count - 1)  # the centroid at the position
        right = min(left + (self._center(left) <= position), count - 1)
        return self._between(right - 1, right, position)

    def _between(self, left: int, right: int, position: float) -> float:
        """Interpolate the value at a position between the centers of two neighboring centroids."""
        low = self._means[left]
        high = self._means[right]
        passed = position - self._center(left)
        ahead = self._center(right) - position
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
        if not self._is_loaded:
            self._load()
        means = self._means
        weights = self._weights
        total = self._total
        if not means:
            return _NAN
        if not self._minimum <= value <= self._maximum:
            return 1.0 if value > self._maximum else 0.0
        if len(means) == 1:
            return 0.5
        if value < means[0]:
            return _tail(_share(value, self._minimum, means[0]), weights[0]) / total
        if value > means[-1]:
            return 1 - _tail(1 - _share(value, means[-1], self._maximum), weights[-1]) / total
        first = bisect_left(means, value)
        end = bisect_right(means, value)
        if first == end:
            return self._weight_below(first - 1, first, value) / total
        if first == len(means) - 1:  # it equals the last mean, so it counts as the largest observation
            return 1 - 0.5 / total
        return (self._before[first] + self._before[end]) / 2 / total

    def _weight_below(self, left: int, right: int, value: float) -> float:
        """Interpolate the weight below a value that lies between the means of two neighboring centroids."""
        low = self._means[left]
        high = self._means[right]
        start = self._center(left) + (0.5 if self._weights[left] == 1 else 0.0)
        span = self._center(right) - (0.5 if self._weights[right] == 1 else 0.0) - start
        step = span * (value - low) / (high - low)
        # If the direct formula has overflowed or underflowed, divide first.
        return start + (step if 0 < step < _INFINITY else span * _share(value, low, high))

    def rank(self, value: float, is_reversed: bool) -> int:
        """Estimate how many observations are smaller than a value, or larger if `is_reversed`.

        Returns -1 for a value before the first observation in that order, and -2 if there is none.
        """
        total = int(self._total)
        if not total:
            return -2
        if not self._minimum <= value <= self._maximum:
            return -1 if (value > self._maximum) == is_reversed else total
        position = self.cdf(value) * total
        whole = int(position)
        fraction = position - whole
        # Both directions round to the nearest rank, and a half down.
        return total - whole - (fraction >= 0.5) if is_reversed else whole + (fraction > 0.5)

    def by_rank(self, rank: int, is_reversed: bool) -> float:
        """Estimate the observation of this rank, counted from 0. Beyond the last one, it is infinite."""
        if not self._total:
            return _NAN
        if rank == 0:
            return self._maximum if is_reversed else self._minimum
        if rank >= self._total:
            return -_INFINITY if is_reversed else _INFINITY
        return self.quantile((self._total - rank - 1 if is_reversed else rank) / self._total)

    def trimmed_mean(self, low: float, high: float) -> float:
        """Estimate the mean of the observations between the quantiles `low` and `high`."""
        if not self._is_loaded:
            self._load()
        if len(self._means) == 1:
            return self._means[0]
        start = math.floor(self._total * low)
        end = math.ceil(self._total * high)
        total = count = before = 0.0
        for index in range(len(self._means)):
            if before >= end:
                break
            mean = self._means[index]
            weight = self._weights[index]
            # The part of this centroid's weight that lies between `start` and `end`.
            kept = min(end - before, weight - min(max(start - before, 0.0), weight))
            total += mean * kept
            count += kept
            before += weight
        return total / count if count else _NAN


def _tail(share: float, weight: float) -> float:
    """The weight between an extreme observation and a value on the way to the nearest centroid."""
    # The extreme observation counts as half for a value that equals it, and otherwise as a whole.
    return 1 + share * (weight / 2 - 1) if share else 0.5
