"""Estimates a sum from its first terms."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice


def estimate_total(sizes: Iterable[int], count: int, samples: int) -> int:
    """Extrapolate the sum of `count` sizes from the first `samples`, or add all of them for 0."""
    if not samples or samples >= count:
        return sum(sizes)
    return sum(islice(sizes, samples)) * count // samples
