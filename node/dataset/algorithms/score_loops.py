# cython: annotation_typing=False
"""Combines the scores of one more source with those so far, for ZUNION and ZINTER.

As in Redis, a result that is not a number counts as 0. It comes from infinity times 0, or from inf - inf.
"""

import math
from collections.abc import Iterable

SUM = 0
MIN = 1
MAX = 2


def unite(
    totals: dict[bytes, float], pairs: Iterable[tuple[bytes, float]], weight: float, aggregate: int
) -> None:
    """Add the pairs of member and score to `totals`."""
    for member, score in pairs:
        weighted = number_or_zero(score * weight)
        total = totals.get(member)
        totals[member] = weighted if total is None else combined(total, weighted, aggregate)


def intersect(
    totals: dict[bytes, float], pairs: Iterable[tuple[bytes, float]], weight: float, aggregate: int
) -> dict[bytes, float]:
    """Return the new totals of the members that are in both."""
    common = {}
    for member, score in pairs:
        total = totals.get(member)
        if total is not None:
            # Unlike in `unite`, a NaN product is passed on. It makes a SUM 0, and MIN and MAX ignore it.
            common[member] = combined(total, score * weight, aggregate)
    return common


def combined(total: float, score: float, aggregate: int) -> float:
    if aggregate == SUM:
        return number_or_zero(total + score)
    is_better = score < total if aggregate == MIN else score > total
    return score if is_better else total


def number_or_zero(score: float) -> float:
    return 0.0 if math.isnan(score) else score
