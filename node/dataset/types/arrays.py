# cython: annotation_typing=False
"""An array maps indexes to strings. `dataset/array_type.py` registers the type, on first use.

The elements are kept in order, in slices of up to `SLICE_SIZE`. A slice stores its indexes, so a hole costs
nothing. A copy shares the slices. An array changes only those that carry its `mark`, a token of ownership,
and copies others first. So taking a new mark makes all its slices copy-on-write.
"""

from array import array
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import pairwise

MAX_INDEX = (1 << 64) - 2
SLICE_SIZE = 512
_ARRAY_BYTES = 280
_SLICE_BYTES = 320
_ELEMENT_BYTES = 58

Run = tuple[Sequence[int], list[bytes]]
"""The indexes and the values of some adjacent elements."""


class Slice:
    """Some adjacent elements, in order. An element's rank is its position in `indexes` and `values`."""

    __slots__ = ("first", "indexes", "last", "mark", "values")

    def __init__(self, indexes: "array[int]", values: list[bytes], mark: object) -> None:
        self.indexes = indexes
        self.values = values
        self.mark = mark
        self.first = indexes[0]
        self.last = indexes[len(values) - 1]

    def is_dense(self) -> bool:
        """Whether the indexes are consecutive, so that a rank needs no search."""
        return self.first + len(self.values) - 1 == self.last

    def rank(self, index: int) -> int:
        """The number of elements below this index."""
        if index <= self.first:
            return 0
        if index > self.last:
            return len(self.values)
        if self.is_dense():
            return index - self.first
        return bisect_left(self.indexes, index)

    def has_at(self, rank: int, index: int) -> bool:
        """Whether there is an element at this index. `rank` must be the `rank` of the index."""
        return self.first <= index <= self.last and (self.is_dense() or self.indexes[rank] == index)


class ArrayValue:
    __slots__ = ("_count", "_mark", "_text_bytes", "cursor", "slices")

    def __init__(self) -> None:
        self.slices: list[Slice] = []
        self.cursor = 0
        """Where ARINSERT writes next. It may be one above `MAX_INDEX`."""
        self._count = 0
        self._text_bytes = 0
        self._mark = object()

    def __len__(self) -> int:
        return self._count

    def span(self) -> int:
        """The highest index plus one."""
        return self._slice(len(self.slices) - 1).last + 1 if self.slices else 0

    def _slice(self, position: int) -> Slice:
        """Return a slice. In the compiled module, this gives the result its C type."""
        return self.slices[position]

    def _locate(self, index: int) -> int:
        """The position of the last slice that starts at or below the index, or else 0."""
        low = 0
        high = len(self.slices) - 1
        while low < high:
            middle = (low + high + 1) >> 1
            if self._slice(middle).first <= index:
                low = middle
            else:
                high = middle - 1
        return low

    def _writable(self, position: int) -> Slice:
        """Return a slice for modification. One that may be shared is first replaced by a copy."""
        part = self._slice(position)
        if part.mark is not self._mark:
            part = Slice(part.indexes[:], part.values[:], self._mark)
            self.slices[position] = part
        return part

    def get(self, index: int) -> bytes | None:
        if not self.slices:
            return None
        part = self._slice(self._locate(index))
        rank = part.rank(index)
        return part.values[rank] if part.has_at(rank, index) else None

    def put(self, index: int, text: bytes) -> int:
        """Set an element. Returns 1 if it is new, and else 0."""
        self._text_bytes += len(text)
        position = self._locate(index)
        if not self.slices or (index >= self.span() and len(self._slice(position).values) == SLICE_SIZE):
            self.slices.append(Slice(array("Q", [index]), [text], self._mark))
        else:
            part = self._writable(position)
            rank = part.rank(index)
            if part.has_at(rank, index):
                self._text_bytes -= len(part.values[rank])
                part.values[rank] = text
                return 0
            part.indexes.insert(rank, index)
            part.values.insert(rank, text)
            part.first = min(part.first, index)
            part.last = max(part.last, index)
            if len(part.values) > SLICE_SIZE:
                half = SLICE_SIZE // 2
                self.slices[position] = Slice(part.indexes[:half], part.values[:half], self._mark)
                self.slices.insert(position + 1, Slice(part.indexes[half:], part.values[half:], self._mark))
        self._count += 1
        return 1

    def delete(self, low: int, high: int) -> int:
        """Delete the elements from `low` to `high`, and return their number."""
        before = self._count
        first = self._locate(low)
        kept = []
        after = min(self._locate(high) + 1, len(self.slices))
        for position in range(first, after):
            part = self._slice(position)
            start = part.rank(low)
            end = part.rank(high + 1)
            self._count -= end - start
            for rank in range(start, end):
                self._text_bytes -= len(part.values[rank])
            if start == end:
                kept.append(part)
            elif end - start < len(part.values):
                part = self._writable(position)
                del part.indexes[start:end], part.values[start:end]
                part.first = part.indexes[0]
                part.last = part.indexes[len(part.values) - 1]
                kept.append(part)
        self.slices[first:after] = kept
        return before - self._count

    def positions(self, low: int, count: int) -> list[bytes | None]:
        """The values at `count` indexes from `low` on, with None for each hole."""
        found: list[bytes | None] = [None] * count
        for position in range(self._locate(low), min(self._locate(low + count) + 1, len(self.slices))):
            part = self._slice(position)
            for rank in range(part.rank(low), part.rank(low + count)):
                index = part.first + rank if part.is_dense() else part.indexes[rank]
                found[index - low] = part.values[rank]
        return found

    def runs(self, start: int = 0, end: int = MAX_INDEX, *, is_frozen: bool = False) -> Iterator[Run]:
        """Iterate over the elements from `start` to `end`, in either direction, one slice at a time.

        With `is_frozen`, later changes to the array do not show. Otherwise it must not change meanwhile.
        """
        slices = self.slices
        step = 1 if start <= end else -1
        chosen = range(self._locate(start), self._locate(end) + step, step) if slices else range(0)
        parts: Iterator[Slice] = map(slices.__getitem__, chosen)
        if is_frozen:
            parts = iter(list(parts))
            self._mark = object()
        return _runs(parts, min(start, end), max(start, end), step)

    def items(self) -> Iterator[tuple[int, bytes]]:
        for indexes, values in self.runs():
            yield from zip(indexes, values, strict=True)

    def copied(self) -> "ArrayValue":
        copy = ArrayValue()
        copy.slices = self.slices[:]
        copy.cursor = self.cursor
        copy._count = self._count
        copy._text_bytes = self._text_bytes
        self._mark = object()  # now neither array owns the slices
        return copy

    def memory_bytes(self) -> int:
        overhead = _ARRAY_BYTES + len(self.slices) * _SLICE_BYTES + self._count * _ELEMENT_BYTES
        return overhead + self._text_bytes

    def check(self) -> None:
        items = list(self.items())
        assert len(items) == self._count
        assert sum([len(text) for _, text in items]) == self._text_bytes
        for one, other in pairwise(items):
            assert one[0] < other[0]
        for part in self.slices:
            assert (part.first, part.last) == (min(part.indexes), max(part.indexes))


def _runs(parts: Iterator[Slice], low: int, high: int, step: int) -> Iterator[Run]:
    """Yield the elements of each slice from index `low` to `high`. A `step` of -1 reverses each run."""
    for part in parts:
        start = part.rank(low)
        end = part.rank(high + 1)
        if start < end:
            indexes = part.indexes[start:end]
            values = part.values[start:end]
            yield (indexes, values) if step > 0 else (indexes[::-1], values[::-1])
