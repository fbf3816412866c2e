"""The index of a NUMERIC field."""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left, bisect_right
from typing import NamedTuple

import numpy as np

from shoal.node.modules.search.definition import Field
from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers, grown

CHUNK_SIZE = 1024

_PAIR_BYTES = 26
_SEVERAL_BYTES = 40


class Span(NamedTuple):
    """A run of pairs. It is valid until the next change."""

    first_chunk: int
    start: int
    last_chunk: int
    stop: int


class SortedPairs:
    """Pairs of a number and an id, in order. They are kept in chunks, so that a change moves few of them."""

    def __init__(self) -> None:
        self._numbers = [array("d")]
        self._ids = [array("q")]
        self._bounds: list[tuple[float, float]] = []
        """The lowest pair that belongs in each chunk but the first."""

    def _place(self, number: float, id_: int) -> tuple[int, int]:
        chunk = bisect_right(self._bounds, (number, id_))
        numbers = self._numbers[chunk]
        start = bisect_left(numbers, number)
        if start == len(numbers) or numbers[start] != number:
            return chunk, start
        return chunk, bisect_left(self._ids[chunk], id_, start, bisect_right(numbers, number, start))

    def add(self, number: float, id_: int) -> None:
        chunk, position = self._place(number, id_)
        numbers, ids = self._numbers[chunk], self._ids[chunk]
        numbers.insert(position, number)
        ids.insert(position, id_)
        if len(ids) > CHUNK_SIZE:
            half = len(ids) // 2
            self._numbers[chunk : chunk + 1] = numbers[:half], numbers[half:]
            self._ids[chunk : chunk + 1] = ids[:half], ids[half:]
            self._bounds.insert(chunk, (numbers[half], ids[half]))

    def remove(self, number: float, id_: int) -> None:
        chunk, position = self._place(number, id_)
        numbers, ids = self._numbers[chunk], self._ids[chunk]
        del numbers[position], ids[position]
        if len(ids) % (CHUNK_SIZE // 8) == 0:  # an array keeps its room when it shrinks by one
            self._numbers[chunk], self._ids[chunk] = numbers[:], ids[:]
        if not ids and self._bounds:
            del self._numbers[chunk], self._ids[chunk], self._bounds[max(chunk - 1, 0)]

    def span(self, low: float, high: float) -> Span:
        """Find the pairs from `low` to `high`, both included. `low` must not be greater."""
        first, last = bisect_right(self._bounds, (low, -1)), bisect_right(self._bounds, (high, math.inf))
        return Span(
            first, bisect_left(self._numbers[first], low), last, bisect_right(self._numbers[last], high)
        )

    def count(self, span: Span) -> int:
        return sum(map(len, self._ids[span.first_chunk : span.last_chunk])) - span.start + span.stop

    def ids(self, span: Span) -> Ids:
        chunks = self._ids[span.first_chunk : span.last_chunk + 1]
        chunks[-1] = chunks[-1][: span.stop]
        chunks[0] = chunks[0][span.start :]
        return np.frombuffer(b"".join(chunks), np.int64)


class NumericIndex:
    def __init__(self, field: Field) -> None:
        self.field = field
        self.pairs = SortedPairs()
        self.firsts: Numbers = np.empty(0, np.float64)
        """By id: the first number, or NaN."""
        self.several: dict[int, tuple[float, ...]] = {}
        """All numbers of the documents that have more than one."""
        self.memory = 0

    def read(self, document: Document) -> tuple[float, ...] | None:
        numbers = document.numbers(self.field)
        return tuple(dict.fromkeys(numbers)) if len(numbers) > 1 else numbers or None

    def put(self, id_: int, content: tuple[float, ...] | None) -> bool:
        first = self.firsts.item(id_)
        old = None if first != first else self.several.get(id_) or (first,)
        if old == content:
            return False
        if old:
            for number in old:
                self.pairs.remove(number, id_)
            self.several.pop(id_, None)
            self.memory -= _size(old)
        self.firsts[id_] = content[0] if content else math.nan
        if content:
            for number in content:
                self.pairs.add(number, id_)
            if len(content) > 1:
                self.several[id_] = content
            self.memory += _size(content)
        return True

    def grow(self, capacity: int) -> None:
        self.firsts = grown(self.firsts, capacity, math.nan)

    def have_between(self, ids: Ids, low: float, high: float) -> Mask:
        firsts = self.firsts[ids]
        mask = (firsts >= low) & (firsts <= high)
        if self.several:
            for position, id_ in enumerate(ids.tolist()):
                if numbers := self.several.get(id_):
                    mask[position] = any(low <= number <= high for number in numbers)
        return mask


def _size(numbers: tuple[float, ...]) -> int:
    count = len(numbers)
    return _PAIR_BYTES if count == 1 else count * _PAIR_BYTES + (count + 3) * _SEVERAL_BYTES
