"""Union, intersection and difference of sorted sets, and of sets, whose members then score 1.

Smaller sources come first, as in Redis, so that sums round the same way. A source is read in full, unless
looking up the members that are left takes fewer steps.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice, repeat
from operator import itemgetter
from typing import TYPE_CHECKING

from shoal.node.dataset.algorithms.score_loops import SUM
from shoal.node.dataset.structures.long_calls import BATCH_SIZE
from shoal.node.dataset.structures.table import LOOKUP_COST, Table
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue
from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native.score_loops import intersect, unite
else:
    from shoal.node.dataset.algorithms.score_loops import intersect, unite

Source = SortedSet | SetValue
Pairs = Iterable[tuple[bytes, float]]
COUNT = -1
"""An aggregate beside those of `score_loops.py`: the sum as if each score were 1."""
_MIN_PART = 16
"""A count with a limit tests at least this many members at a time."""


def union(sources: Sequence[Source], weights: Sequence[float], aggregate: int) -> dict[bytes, float]:
    totals: dict[bytes, float] = {}
    for at in _by_size(sources):
        unite(totals, *_operands(_pairs(sources[at]), weights[at], aggregate))
    return totals


def intersection(sources: Sequence[Source], weights: Sequence[float], aggregate: int) -> dict[bytes, float]:
    """Return the members that all sources have, each with the aggregate of its weighted scores."""
    smallest, *others = _by_size(sources)
    totals: dict[bytes, float] = {}
    unite(totals, *_operands(_pairs(sources[smallest]), weights[smallest], aggregate))
    for at in others:
        other = sources[at]
        pairs = _pairs(other) if len(other) < LOOKUP_COST * len(totals) else _pairs_of(other, totals)
        totals = intersect(totals, *_operands(pairs, weights[at], aggregate))
    return totals


def _operands(pairs: Pairs, weight: float, aggregate: int) -> tuple[Pairs, float, int]:
    """Return the pairs, weight and aggregate for `unite` or `intersect`. COUNT becomes a SUM of ones."""
    if aggregate == COUNT:
        return zip(map(itemgetter(0), pairs), repeat(1.0)), weight, SUM
    return pairs, weight, aggregate


def count_common(sources: Sequence[Source], limit: int) -> int:
    """The size of the intersection, up to `limit` unless that is 0."""
    smallest, *others = sorted(map(_table, sources), key=len)
    limit = limit or len(smallest)
    members = iter(smallest)
    count = 0
    # Test only as many members at a time as could reach the limit.
    while count < limit and (part := set(islice(members, min(max(limit - count, _MIN_PART), BATCH_SIZE)))):
        for other in others:
            is_few = len(other) < LOOKUP_COST * len(part)
            part = part.intersection(other) if is_few else set(filter(other.__contains__, part))
        count += len(part)
    return min(count, limit)


def difference(sources: Sequence[Source]) -> dict[bytes, float]:
    """Subtract the other sources from the first."""
    left = dict(_pairs(sources[0]))
    for other in map(_table, sources[1:]):
        if len(other) < LOOKUP_COST * len(left):
            for member in other:
                left.pop(member, None)
        else:
            left = {member: score for member, score in left.items() if member not in other}
    return left


def _by_size(sources: Sequence[Source]) -> list[int]:
    """Return the positions of the sources, the smallest source first."""
    return sorted(range(len(sources)), key=[*map(len, sources)].__getitem__)


def _table(source: Source) -> Table[float] | SetValue:
    return source.scores if isinstance(source, SortedSet) else source


def _pairs(source: Source) -> Pairs:
    """Iterate over (member, score). A sorted set is visited in order, so the result is cheap to sort."""
    return source.items() if isinstance(source, SortedSet) else zip(source, repeat(1.0))


def _pairs_of(source: Source, members: Iterable[bytes]) -> Pairs:
    """The pairs of those members that the source has."""
    if not isinstance(source, SortedSet):
        return ((member, 1.0) for member in members if member in source)
    score_of = source.scores.get
    return ((member, score) for member in members if (score := score_of(member)) is not None)
