# cython: annotation_typing=False
"""Sorts and merges the centroids of a t-digest (Dunning and Ertl, 2019)."""

import math

_TWO_PI = 6.283185307179586
_MAX_QUICKSORT = 6144
"""Quicksort can take quadratic time. This is enough for a compression of 1,000."""


def compress(means: list[float], weights: list[float], total: float, compression: float) -> None:
    """Merge neighbors, in place. A centroid may weigh the less, the nearer it is to either end."""
    if len(means) <= _MAX_QUICKSORT:
        _quicksort(means, weights, 0, len(means) - 1, -math.inf)
    else:
        order = sorted(range(len(means)), key=means.__getitem__)
        means[:], weights[:] = map(means.__getitem__, order), map(weights.__getitem__, order)
    scale = compression / (_TWO_PI * total * math.log(total))
    last, before = 0, 0.0
    for index in range(1, len(means)):
        mean, weight, last_mean, last_weight = means[index], weights[index], means[last], weights[last]
        joint = last_weight + weight
        low, high = before / total, (before + joint) / total
        shift = (mean - last_mean) * weight / joint
        if joint * scale <= low * (1 - low) and joint * scale <= high * (1 - high):
            if math.isinf(shift):
                shift = (mean / joint - last_mean / joint) * weight
            means[last], weights[last] = min(last_mean + shift, mean), joint
        else:
            before += last_weight
            last += 1
            means[last], weights[last] = mean, weight
    del means[last + 1 :], weights[last + 1 :]


def _quicksort(means: list[float], weights: list[float], first: int, last: int, floor: float) -> None:
    """The order of equal means decides which are merged. With these pivots, it is the same as in Redis.

    No mean of the range is below `floor`. So equal means need no scan.
    """
    while last - first > 1:
        _swap(means, weights, (first + last) >> 1, last)
        pivot, border = means[last], first
        for index in range(first, last if pivot > floor else first):
            mean = means[index]
            if mean < pivot:
                _swap(means, weights, border, index)
                border += 1
        _swap(means, weights, border, last)
        if border - first < last - border:  # only the smaller side needs the stack
            _quicksort(means, weights, first, border - 1, floor)
            first, floor = border + 1, pivot
        else:
            _quicksort(means, weights, border + 1, last, pivot)
            last = border - 1
    if first < last and means[first] > means[last]:
        _swap(means, weights, first, last)


def _swap(means: list[float], weights: list[float], one: int, other: int) -> None:
    means[one], means[other] = means[other], means[one]
    weights[one], weights[other] = weights[other], weights[one]
