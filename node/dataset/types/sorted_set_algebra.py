"""Union, intersection and difference of sorted sets, and of sets, whose members then score 1."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

from shoal.lazy_dataclasses import dataclass
from shoal.node.dataset.structures.table import LOOKUP_COST, Table
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue

Aggregate = Callable[[float, float], float]


@dataclass(slots=True)
class Source:
    """One input: a sorted set's scores or a set, and the weight its scores are multiplied by."""

    members: SortedSet | SetValue
    weight: float = 1.0

    def __len__(self) -> int:
        return len(self.members)

    @property
    def table(self) -> Table[float] | SetValue:
        """The members, for lookup and iteration."""
        return self.members if isinstance(self.members, SetValue) else self.members.scores

    def score(self, member: bytes) -> float | None:
        """Return the weighted score, or None for a non-member. Infinity with weight 0 gives NaN."""
        if isinstance(self.members, SetValue):
            return self.weight if member in self.members else None
        score = self.members.scores.get(member)
        return None if score is None else score * self.weight

    def scorer(self) -> Callable[[bytes], float | None]:
        """Return `score`, or a faster equivalent."""
        if self.weight == 1 and isinstance(self.members, SortedSet):
            return self.members.scores.get
        return self.score

    def items(self) -> Iterator[tuple[bytes, float]]:
        """Yield (member, weighted score), with NaN as 0. A sorted set is visited in order."""
        if isinstance(self.members, SetValue):
            return ((member, self.weight) for member in self.members)
        if self.weight == 1:
            return self.members.items()
        return ((member, _number(score * self.weight)) for score, member in self.members)


def _number(score: float) -> float:
    return 0.0 if math.isnan(score) else score


def add(total: float, score: float) -> float:
    total += score
    return 0.0 if math.isnan(total) else total


def lesser(total: float, score: float) -> float:
    return score if score < total else total


def greater(total: float, score: float) -> float:
    return score if score > total else total


def union(sources: Sequence[Source], aggregate: Aggregate) -> dict[bytes, float]:
    """Return the union. Smaller sources come first, as in Redis, so that sums round the same way."""
    scores: dict[bytes, float] = {}
    for source in sorted(sources, key=len):
        for member, score in source.items():
            total = scores.get(member)
            scores[member] = score if total is None else aggregate(total, score)
    return scores


def intersection(sources: Sequence[Source], aggregate: Aggregate) -> Iterator[tuple[bytes, float]]:
    """Yield the intersection by iterating over the smallest source and probing the others."""
    smallest, *others = sorted(sources, key=len)
    scorers = [other.scorer() for other in others]
    for member, total in smallest.items():
        for score_of in scorers:
            score = score_of(member)
            if score is None:
                break
            total = aggregate(total, score)
        else:
            yield member, total


def difference(sources: Sequence[Source]) -> dict[bytes, float]:
    """Subtract the other sources from the first, by iteration or lookup, whichever is faster."""
    left = dict(sources[0].items())
    for other in sources[1:]:
        if len(other) < LOOKUP_COST * len(left):
            for member in other.table:
                left.pop(member, None)
        else:
            table = other.table
            left = {member: score for member, score in left.items() if member not in table}
    return left
