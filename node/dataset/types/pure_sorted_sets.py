"""A sorted set: members ordered by (score, member), each found in O(1), each rank in O(log n).

Every kind of range (by rank, by score, by the members' bytes) becomes a `range` of ranks first; reading,
counting and removing then know only ranks.

Other modules only read `scores` and do not use `order`, because the compiled class has a different layout.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from sys import getsizeof
from typing import NamedTuple

from shoal.node.dataset.structures import long_calls
from shoal.node.dataset.structures.allocation import allocated
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.score_index import ScoreIndex
from shoal.node.dataset.structures.table import Table
from shoal.support.lazy_dataclasses import dataclass

_EMPTY_BYTES = 640
"""The object, and the lists and arrays of its order."""
_MEMBER_OVERHEAD = allocated(getsizeof(0.5)) + 16
"""A float in the table, and a double and a pointer in the order."""


class ScoreRange(NamedTuple):
    """Scores from `low` to `high`, each end included unless it is open."""

    low: float
    high: float
    low_open: bool = False
    high_open: bool = False


@dataclass(frozen=True, slots=True)
class LexEnd:
    """One bound of a lexicographic range. It is exclusive if `open`."""

    member: bytes
    open: bool


@dataclass(frozen=True, slots=True)
class LexRange:
    """A lexicographic range. None means unbounded, and `nothing` marks an inverted, empty range."""

    low: LexEnd | None
    high: LexEnd | None
    nothing: bool = False


class SortedSet:
    """Members with scores. Scores are floats and never NaN; equal scores order by the member's bytes."""

    __slots__ = ("order", "scores")

    def __init__(self) -> None:
        self.scores: Table[float] = Table()
        self.order = ScoreIndex()

    @classmethod
    def of(cls, scores: Mapping[bytes, float]) -> SortedSet:
        """A sorted set with these members, built at once in O(n log n), or faster if nearly in order."""
        return cls.restored([*scores], [*scores.values()])

    @classmethod
    def restored(cls, members: Sequence[bytes], scores: Sequence[float]) -> SortedSet:
        """Build a sorted set from parallel sequences. If a member repeats, only its length is valid."""
        result = cls()
        result.scores.put_all(zip(members, scores, strict=True))
        result.order = ScoreIndex(zip(scores, members, strict=True))
        return result

    @staticmethod
    def in_order(scores: Mapping[bytes, float]) -> tuple[list[bytes], list[float]]:
        """The members and the scores in the order that a sorted set of them would have."""
        ordered = [(score, member) for member, score in scores.items()]
        long_calls.sort(ordered)
        return [member for _, member in ordered], [score for score, _ in ordered]

    def copied(self) -> SortedSet:
        result = SortedSet()
        result.scores = self.scores.copied()
        result.order = self.order.copied()
        return result

    def part(self, ranks: range) -> SortedSet:
        """A copy of the members in a contiguous range of ranks."""
        return SortedSet.restored(self.members(ranks), self.scores_at(ranks))

    def __len__(self) -> int:
        return len(self.scores)

    def __iter__(self) -> Iterator[tuple[float, bytes]]:
        """(score, member) in order."""
        return iter(self.order)

    def __reversed__(self) -> Iterator[tuple[float, bytes]]:
        return reversed(self.order)

    def items(self) -> Iterator[tuple[bytes, float]]:
        """(member, score) in order."""
        return ((member, score) for score, member in self.order)

    def add(self, member: bytes, score: float) -> bool | None:
        """Set a member's score. Returns True if added, False if updated and None if unchanged."""
        old = self.scores.exchange(member, score)
        if old is not None:
            if old == score:
                self.scores.exchange(member, old)  # zero keeps its sign
                return None
            self.order.remove(old, member)
        self.order.add(score, member)
        return old is None

    def discard(self, member: bytes) -> bool:
        """Remove a member; False if it was not there."""
        score = self.scores.get(member)
        if score is None:
            return False
        self.scores.discard(member)
        self.order.remove(score, member)
        return True

    # --- ranks -------------------------------------------------------------------------------------

    def rank(self, member: bytes) -> int | None:
        """The member's position in ascending order, 0 first; None if it is not there."""
        score = self.scores.get(member)
        return None if score is None else self.order.rank(score, member)

    def ranks_between(self, start: int, stop: int) -> range:
        """Ranks from `start` to `stop`, both included; negative ones count from the end (-1 is the last)."""
        size = len(self)
        first = max(start + size, 0) if start < 0 else start
        last = stop + size if stop < 0 else stop
        return _ranks(first, min(last + 1, size))

    def ranks_of_scores(self, scores: ScoreRange) -> range:
        """Ranks of the members whose score lies in the range."""
        low, high, low_open, high_open = scores
        first, stop = self.order.ranks_of_scores(low, high, low_open, high_open)
        return _ranks(first, stop)

    def ranks_of_members(self, members: LexRange) -> range:
        """Return the ranks of a lexicographic range.

        As in Redis, the result is only meaningful if all scores are equal.
        """
        if members.nothing:
            return _ranks(0, 0)
        low = members.low
        high = members.high
        first = 0 if low is None else self.order.rank_of_bytes(low.member, after=low.open)
        stop = len(self) if high is None else self.order.rank_of_bytes(high.member, after=not high.open)
        return _ranks(first, stop)

    # --- reading and removing by rank --------------------------------------------------------------

    def at(self, ranks: range) -> list[tuple[bytes, float]]:
        """Return (member, score) for an ascending or descending range of ranks, in O(log n + len(ranks))."""
        return list(zip(self.members(ranks), self.scores_at(ranks), strict=True))

    def members(self, ranks: range) -> list[bytes]:
        """`at` without the scores."""
        first, stop = _ends(ranks)
        found = self.order.members(first, stop)
        if ranks.step < 0:
            found.reverse()
        return found

    def members_of_scores(self, scores: ScoreRange) -> list[bytes]:
        """The `members` at `ranks_of_scores`, without the cost of computing ranks."""
        return self.order.members_of_scores(*scores)

    def scores_at(self, ranks: range) -> list[float]:
        """`at` without the members."""
        first, stop = _ends(ranks)
        found = self.order.scores(first, stop)
        if ranks.step < 0:
            found.reverse()
        return found

    def pop(self, highest: bool) -> tuple[bytes, float]:
        """Remove the member at one end; returns it and its score. IndexError from an empty set."""
        end = -1 if highest else 0
        score, member = self.order.take(end, end)
        del self.scores[member]
        return member, score

    def remove(self, ranks: range) -> None:
        """Remove a contiguous range of ranks, ascending or descending."""
        if not ranks:
            return
        first, stop = _ends(ranks)
        for member in self.order.members(first, stop):
            self.scores.discard(member)
        self.order.remove_between(first, stop)

    def memory_bytes(self) -> int:
        return _EMPTY_BYTES + self.scores.memory_bytes() + len(self) * _MEMBER_OVERHEAD

    def check(self) -> None:
        """Raise InvariantError unless scores and order agree."""
        self.scores.check()
        self.order.check()
        ordered = {member: score for score, member in self.order}
        ensure(ordered == self.scores.copy(), "the order holds each member once, with its score")


def _ranks(first: int, stop: int) -> range:
    """Return `range(first, stop)`, normalized to `range(0)` if it is empty."""
    return range(first, stop) if first < stop else range(0)


def _ends(ranks: range) -> tuple[int, int]:
    """The lowest rank, and the one after the highest."""
    if ranks.step > 0:
        return ranks.start, ranks.stop
    return (ranks[-1], ranks[0] + 1) if ranks else (0, 0)
