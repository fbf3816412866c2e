"""The index of a NUMERIC field."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from typing import NamedTuple

import numpy as np

from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.index.loops import FEW, index_loops, match_loops
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers, grown
from shoal.node.modules.search.schema.definition import Field

CHUNK_SIZE = 1024

_BEYOND_IDS = 1 << 62
_PAIR_BYTES = 26
_SEVERAL_BYTES = 40


class Span(NamedTuple):
    """A run of sorted pairs, from `start` in the first chunk to before `stop` in the last.

    It is valid until the next change.
    """

    first_chunk: int
    start: int
    last_chunk: int
    stop: int


class SortedPairs(index_loops.PairChunks):
    """Pairs of a number and a document's id, sorted for range queries."""

    def __init__(self) -> None:
        super().__init__(CHUNK_SIZE)

    def span(self, low: float, high: float) -> Span:
        """Find the pairs from `low` to `high`, both included. `low` must not be greater."""
        first = self.chunk_of(low, -1)
        last = self.chunk_of(high, _BEYOND_IDS)
        chunks = self.number_chunks
        return Span(first, bisect_left(chunks[first], low), last, bisect_right(chunks[last], high))

    def count(self, span: Span) -> int:
        """Return the number of pairs in a span, without reading them."""
        return sum(map(len, self.id_chunks[span.first_chunk : span.last_chunk])) - span.start + span.stop

    def ids(self, span: Span) -> Ids:
        """Return the ids of a span's pairs. A document with several numbers can occur several times."""
        chunks = self.id_chunks[span.first_chunk : span.last_chunk + 1]
        chunks[-1] = chunks[-1][: span.stop]
        chunks[0] = chunks[0][span.start :]
        return np.frombuffer(b"".join(chunks), np.int64)


class NumericIndex:
    """Finds documents by a range of numbers. It implements `Part`, which documents its methods."""

    def __init__(self, field: Field) -> None:
        self.field = field
        self.pairs = SortedPairs()
        self.firsts: Numbers = np.empty(0, np.float64)
        """By id: the first number, or NaN."""
        self.several: dict[int, tuple[float, ...]] = {}
        """All numbers of the documents that have more than one."""
        self.memory = 0

    def read(self, document: Document) -> tuple[float, ...] | None:
        """Return the document's distinct numbers in this field, or None if it has none."""
        numbers = document.numbers(self.field)
        return tuple(dict.fromkeys(numbers)) if len(numbers) > 1 else numbers or None

    def put(self, id_: int, content: tuple[float, ...] | None) -> bool:
        """Replace a document's numbers, or remove them with None. Returns whether they have changed."""
        first = self.firsts.item(id_)
        old = None if first != first else self.several.get(id_) or (first,)  # only NaN differs from itself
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

    def containers(self) -> list[object]:
        """Return the containers that may be too large to free at once."""
        return [self.several]

    def grow(self, capacity: int) -> None:
        self.firsts = grown(self.firsts, capacity, math.nan)

    def have_between(self, ids: Ids, low: float, high: float) -> Mask:
        """Return for each document whether any of its numbers is from `low` to `high`, both included."""
        if len(ids) <= FEW:
            mask: Mask = match_loops.are_between(ids, self.firsts, low, high)
        else:
            firsts = self.firsts[ids]
            mask = (firsts >= low) & (firsts <= high)
        if self.several:
            for position, id_ in enumerate(ids.tolist()):
                if numbers := self.several.get(id_):
                    mask[position] = any(low <= number <= high for number in numbers)
        return mask


def _size(numbers: tuple[float, ...]) -> int:
    """Estimate the bytes that a document's numbers take in the index."""
    count = len(numbers)
    return _PAIR_BYTES if count == 1 else count * _PAIR_BYTES + (count + 3) * _SEVERAL_BYTES
