"""The order of a sorted set: by score, then by the bytes of the member.

Scores and members are kept in two parallel lists of short chunks. Searches run over contiguous doubles, and a
range of members is a list slice. An object per pair would cost 50 bytes each and double the time.

Lookup, insertion and removal take O(log n), plus moving at most one chunk's pointers. Both the chunk size and
the number of chunks grow with the square root of n. Ranks take O(log n) with a Fenwick tree of the chunk
sizes (`ChunkSizes`). The tree is built on first use and kept until a chunk is added or removed, so a set that
is never asked for ranks does not pay for it.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import chain, pairwise
from typing import TypeVar

from shoal.node.dataset.structures import long_calls
from shoal.node.dataset.structures.invariants import ensure

SMALLEST_LIMIT = 1024
"""A larger chunk is split. The limit doubles whenever the number of chunks exceeds it.

Moving this many pointers costs less than a function call.
"""

Chunk = TypeVar("Chunk", "list[bytes]", "array[float]")


class ScoreIndex:
    """Sorted (score, member) pairs. The caller ensures that members are unique."""

    __slots__ = ("_lasts", "_limit", "_members", "_scores", "_sizes")

    def __init__(self, pairs: Iterable[tuple[float, bytes]] = ()) -> None:
        ordered = list(pairs)
        long_calls.sort(ordered)  # in batches, so that the heartbeat thread can run
        self._limit = SMALLEST_LIMIT
        while self._limit**2 < 2 * len(ordered):
            self._limit *= 2
        half = self._limit // 2
        chunks = [ordered[start : start + half] for start in range(0, len(ordered), half)]
        self._scores = [array("d", [score for score, _ in chunk]) for chunk in chunks]
        self._members = [[member for _, member in chunk] for chunk in chunks]
        self._lasts = [scores[-1] for scores in self._scores]
        """The greatest score of each chunk."""
        self._sizes: ChunkSizes | None = None

    def copied(self) -> ScoreIndex:
        copy = ScoreIndex()
        copy._limit = self._limit
        copy._lasts = self._lasts.copy()
        copy._scores = [scores[:] for scores in self._scores]
        copy._members = [members[:] for members in self._members]
        return copy

    def __iter__(self) -> Iterator[tuple[float, bytes]]:
        return zip(chain.from_iterable(self._scores), chain.from_iterable(self._members), strict=True)

    def __reversed__(self) -> Iterator[tuple[float, bytes]]:
        scores = chain.from_iterable(map(reversed, reversed(self._scores)))
        return zip(scores, chain.from_iterable(map(reversed, reversed(self._members))), strict=True)

    # --- changing ----------------------------------------------------------------------------------

    def add(self, score: float, member: bytes) -> None:
        """Insert a member that is not in the index."""
        lasts = self._lasts
        chunk = bisect_left(lasts, score)
        if chunk < len(lasts):
            scores = self._scores[chunk]
            position = bisect_left(scores, score)
            if scores[position] == score:
                chunk, position = self._find(score, member)
                scores = self._scores[chunk]
            scores.insert(position, score)
            self._members[chunk].insert(position, member)
        elif chunk:  # a new greatest score
            chunk -= 1
            lasts[chunk] = score
            scores = self._scores[chunk]
            scores.append(score)
            self._members[chunk].append(member)
        else:  # the first member
            scores = array("d", [score])
            self._scores = [scores]
            self._members = [[member]]
            self._lasts = [score]
        if len(scores) > self._limit:
            self._split(chunk)
        elif self._sizes is not None:
            self._sizes.add(chunk, 1)

    def remove(self, score: float, member: bytes) -> None:
        """Remove a member that has this score; ValueError if it is not here."""
        chunk = bisect_left(self._lasts, score)
        position = bisect_left(self._scores[chunk], score)
        if self._members[chunk][position] != member:
            chunk, position = self._find(score, member)
            if self._members[chunk][position : position + 1] != [member]:
                raise ValueError("the order of a sorted set does not hold a member of it")
        self.take(chunk, position)

    def take(self, chunk: int, position: int) -> tuple[float, bytes]:
        """Remove and return the pair at this position. (0, 0) is the first and (-1, -1) the last."""
        scores = self._scores[chunk]
        taken = scores.pop(position), self._members[chunk].pop(position)
        if self._sizes is not None:
            self._sizes.add(chunk % len(self._lasts), -1)
        if len(scores) < self._limit >> 3:
            self._rebalance(chunk % len(self._lasts))
        elif position:  # taking the first pair leaves the chunk's last score as it is
            self._lasts[chunk] = scores[-1]
        return taken

    def remove_between(self, first: int, stop: int) -> None:
        """Remove the ranks in `[first, stop)`. The range must be non-empty and within bounds."""
        chunk, start = self._locate(first)
        end_chunk, end = self._locate(stop)
        for row in (self._scores, self._members):
            if chunk == end_chunk:
                del row[chunk][start:end]
            else:
                del row[chunk][start:]
                if end:
                    del row[end_chunk][:end]
                del row[chunk + 1 : end_chunk]
        del self._lasts[chunk + 1 : end_chunk]
        self._sizes = None
        self._rebalance(chunk)

    def _find(self, score: float, member: bytes) -> tuple[int, int]:
        """Return the chunk and position where a pair is or belongs. Members break ties between chunks."""
        low = bisect_left(self._lasts, score)
        high = bisect_right(self._lasts, score, low)
        chunk = bisect_left(self._members, member, low, high, key=_last)
        if chunk == len(self._lasts):
            return chunk - 1, len(self._scores[chunk - 1])
        scores = self._scores[chunk]
        start = bisect_left(scores, score)
        stop = bisect_right(scores, score, start)
        return chunk, bisect_left(self._members[chunk], member, start, stop)

    def _split(self, chunk: int) -> None:
        """Split an overfull chunk in two, and double the limit if there are now too many chunks."""
        half = self._limit // 2
        scores = self._scores[chunk]
        members = self._members[chunk]
        self._scores.insert(chunk + 1, scores[half:])
        self._members.insert(chunk + 1, members[half:])
        del scores[half:], members[half:]
        self._lasts.insert(chunk, scores[-1])
        self._sizes = None
        if len(self._lasts) > self._limit:
            self._limit *= 2

    def _rebalance(self, chunk: int) -> None:
        """After a removal, drop the chunk if it is empty, or merge it with a neighbor if it is small."""
        size = len(self._scores[chunk])
        if size:
            self._lasts[chunk] = self._scores[chunk][-1]
            left = max(chunk - 1, 0)
            if size >= self._limit >> 3 or len(self._lasts) == 1:
                return
            if len(self._scores[left]) + len(self._scores[left + 1]) > self._limit >> 1:
                return
            self._scores[left] += self._scores[left + 1]
            self._members[left] += self._members[left + 1]
            self._lasts[left] = self._lasts[left + 1]
            chunk = left + 1
        del self._scores[chunk], self._members[chunk], self._lasts[chunk]
        self._sizes = None

    # --- ranks -------------------------------------------------------------------------------------

    def rank(self, score: float, member: bytes) -> int:
        """Return the number of smaller pairs. The pair itself need not exist."""
        if not self._lasts:
            return 0
        chunk, position = self._find(score, member)
        return self._before(chunk) + position

    def ranks_of_scores(self, low: float, high: float, low_open: bool, high_open: bool) -> tuple[int, int]:
        """Return the half-open range of ranks with scores from `low` to `high`.

        If there are none, the end may be less than the start.
        """
        chunk, position, end_chunk, end = self._find_scores(low, high, low_open, high_open)
        return self._before(chunk) + position, self._before(end_chunk) + end

    def rank_of_bytes(self, member: bytes, *, after: bool) -> int:
        """Count the members less than `member`, or also equal if `after`. Assumes equal scores."""
        find = bisect_right if after else bisect_left
        chunk = find(self._members, member, key=_last)
        return self._before(chunk) + (find(self._members[chunk], member) if chunk < len(self._lasts) else 0)

    def members_of_scores(self, low: float, high: float, low_open: bool, high_open: bool) -> list[bytes]:
        """Return the members with scores from `low` to `high`, without computing ranks."""
        chunk, position, end_chunk, end = self._find_scores(low, high, low_open, high_open)
        rows = self._members
        if chunk >= end_chunk:
            return rows[chunk][position:end] if chunk == end_chunk < len(rows) else []
        found = rows[chunk][position:]
        for between in rows[chunk + 1 : end_chunk]:
            found += between
        if end:
            found += rows[end_chunk][:end]
        return found

    def _find_scores(
        self, low: float, high: float, low_open: bool, high_open: bool
    ) -> tuple[int, int, int, int]:
        """Return the chunk and position of the start and of the exclusive end of a score range."""
        find_first = bisect_right if low_open else bisect_left
        find_end = bisect_left if high_open else bisect_right
        lasts = self._lasts
        scores = self._scores
        chunk = find_first(lasts, low)
        end_chunk = find_end(lasts, high)
        position = find_first(scores[chunk], low) if chunk < len(lasts) else 0
        end = find_end(scores[end_chunk], high) if end_chunk < len(lasts) else 0
        return chunk, position, end_chunk, end

    def members(self, first: int, stop: int) -> list[bytes]:
        """Return the members with ranks in `[first, stop)`, which must be within bounds."""
        return self._gather(self._members, first, stop) if first < stop else []

    def scores(self, first: int, stop: int) -> list[float]:
        """Like `members`, but returns the scores."""
        return self._gather(self._scores, first, stop).tolist() if first < stop else []

    def _gather(self, row: list[Chunk], first: int, stop: int) -> Chunk:
        """Concatenate the ranks in `[first, stop)` from `row`, the chunks of either members or scores."""
        chunk, start = self._locate(first)
        gathered = row[chunk][start : start + stop - first]
        while (left := stop - first - len(gathered)) > 0:
            chunk += 1
            gathered += row[chunk][:left]
        return gathered

    def _before(self, chunk: int) -> int:
        """How many pairs the chunks before this one hold."""
        if chunk < 2:  # so that a small set never builds the tree
            return len(self._scores[0]) if chunk else 0
        return self._sums.before(chunk)

    def _locate(self, rank: int) -> tuple[int, int]:
        """Return the chunk and position of a rank. One past the last rank gives one past the last chunk."""
        if rank < len(self._scores[0]):
            return 0, rank
        return self._sums.find(rank)

    @property
    def _sums(self) -> ChunkSizes:
        """The Fenwick tree of the chunk sizes, which is built if it is missing."""
        if self._sizes is None:
            self._sizes = ChunkSizes(map(len, self._scores))
        return self._sizes

    def check(self) -> None:
        """Check that the pairs are sorted and the cached data about chunks is correct."""
        sizes = [len(members) for members in self._members]
        ensure([len(scores) for scores in self._scores] == sizes, "there are as many scores as members")
        ensure(all(0 < size <= self._limit for size in sizes), "no chunk is empty or longer than its limit")
        ensure(len(sizes) <= self._limit, "there are no more chunks than pairs may be in one")
        ensure(
            [scores[-1] for scores in self._scores] == self._lasts, "the last score of each chunk is known"
        )
        ensure(all(one < other for one, other in pairwise(self)), "each pair is greater than the one before")
        is_counted = self._sizes is None or self._sizes.sums == ChunkSizes(sizes).sums
        ensure(is_counted, "the sums of the chunks' sizes are right")


class ChunkSizes:
    """Prefix sums of the chunk sizes, as a Fenwick tree.

    `sums[n]` is the total size of the last `n & -n` chunks among the first n. That is n's lowest set bit.
    """

    __slots__ = ("sums",)

    def __init__(self, sizes: Iterable[int]) -> None:
        self.sums = [0, *sizes]
        for number in range(1, len(self.sums)):
            above = number + (number & -number)
            if above < len(self.sums):
                self.sums[above] += self.sums[number]

    def add(self, chunk: int, amount: int) -> None:
        """Add `amount` to the size of a chunk."""
        sums = self.sums
        number = chunk + 1
        while number < len(sums):
            sums[number] += amount
            number += number & -number

    def before(self, chunk: int) -> int:
        """Return the total size of the preceding chunks."""
        total = 0
        while chunk:
            total += self.sums[chunk]
            chunk &= chunk - 1
        return total

    def find(self, rank: int) -> tuple[int, int]:
        """Return the chunk that contains a rank, and the position within it."""
        sums = self.sums
        chunk = 0
        step = 1 << (len(sums) - 1).bit_length() >> 1  # the greatest power of two up to the number of chunks
        while step:
            if chunk + step < len(sums) and sums[chunk + step] <= rank:
                chunk += step
                rank -= sums[chunk]
            step >>= 1
        return chunk, rank


def _last(members: list[bytes]) -> bytes:
    return members[-1]
