"""A score of -0 keeps its sign only in a large sorted set: a listpack stores it as an integer."""

from __future__ import annotations

from collections.abc import Collection
from math import copysign

from shoal.node.commands.call import Call
from shoal.node.dataset.types.sorted_sets import ScoreRange, SortedSet

_ZERO = ScoreRange(0.0, 0.0)


def stored_zero(call: Call, value: SortedSet, member: bytes, zero: float) -> float:
    """Return the score to store for a member that is given 0 or -0. A small set drops the sign."""
    if copysign(1, zero) > 0 or len(value) > call.encoding_limits.zset_max_listpack_entries:
        return zero
    return 0.0 if _fits_listpack(call, {member, *value.scores}) else zero


def as_stored(call: Call, result: SortedSet) -> SortedSet:
    """Return the sorted set to store for the result of a command. In a small one, -0 becomes 0."""
    if len(result) > call.encoding_limits.zset_max_listpack_entries or not result.ranks_of_scores(_ZERO):
        return result
    if not _fits_listpack(call, result.scores):
        return result
    return SortedSet.of({member: score or 0.0 for member, score in result.items()})


def _fits_listpack(call: Call, members: Collection[bytes]) -> bool:
    limits = call.encoding_limits
    is_few = len(members) <= limits.zset_max_listpack_entries
    return is_few and max(map(len, members), default=0) <= limits.zset_max_listpack_value
