"""The algebra of sorted sets with any function as the aggregate. Today's loops know only those of Redis.

Only older plug-ins use this module, under its former path `dataset.scored_algebra`. As in ZUNION and ZINTER,
the smallest source comes first. `add`, `lesser` and `greater` are the aggregates SUM, MIN and MAX.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

from shoal.node.dataset.structures.table import Table
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue
from shoal.support.lazy_dataclasses import dataclass

Aggregate = Callable[[float, float], float]


@dataclass(slots=True)
class Source:
    """An input of a union, intersection or difference. A member of a plain set has the score 1."""

    members: SortedSet | SetValue
    weight: float = 1.0

    def __len__(self) -> int:
        return len(self.members)

    @property
    def table(self) -> Table[float] | SetValue:
        return self.members if isinstance(self.members, SetValue) else self.members.scores

    def score(self, member: bytes) -> float | None:
        """Return a member's weighted score, or None if the source lacks it."""
        if member not in self.table:
            return None
        return self.weight * (1.0 if isinstance(self.members, SetValue) else self.members.scores[member])

    def scorer(self) -> Callable[[bytes], float | None]:
        return self.score

    def items(self) -> Iterator[tuple[bytes, float]]:
        if isinstance(self.members, SetValue):
            return ((member, self.weight) for member in self.members)
        return ((member, _number(score * self.weight)) for score, member in self.members)


def _number(score: float) -> float:
    """Return the score, or 0 for NaN, which adding opposite infinities or weighting one by 0 gives."""
    return 0.0 if math.isnan(score) else score


def add(total: float, score: float) -> float:
    return _number(total + score)


def lesser(total: float, score: float) -> float:
    return min(total, score)


def greater(total: float, score: float) -> float:
    return max(total, score)


def union(sources: Sequence[Source], aggregate: Aggregate) -> dict[bytes, float]:
    totals: dict[bytes, float] = {}
    for source in sorted(sources, key=len):
        for member, score in source.items():
            totals[member] = aggregate(totals[member], score) if member in totals else score
    return totals


def intersection(sources: Sequence[Source], aggregate: Aggregate) -> Iterator[tuple[bytes, float]]:
    """Yield the members that all sources have, each with the aggregate of its weighted scores."""
    smallest, *others = sorted(sources, key=len)
    for member, total in smallest.items():
        for other in others:
            if (score := other.score(member)) is None:
                break
            total = aggregate(total, score)
        else:
            yield member, total


def difference(sources: Sequence[Source]) -> dict[bytes, float]:
    others = [other.table for other in sources[1:]]
    return {member: score for member, score in sources[0].items() if all(member not in t for t in others)}
