"""An inverted index: for each term, a sorted list of 64-bit entries, one for each document that has it.

Most terms are rare and a few are everywhere, so a list has three forms: one integer, an array, and `Chunks`
of arrays. A change moves at most one chunk, and a removal frees its memory at once. Lookups return copies,
because an array cannot change its size while numpy looks at it.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping
from itertools import takewhile
from typing import TypeAlias

import numpy as np
from sortedcontainers import SortedList

from shoal.node.modules.search.index.parts import BYTES_OVERHEAD, NO_IDS, Ids

CHUNK_SIZE = 2048

_ENTRY_BYTES = 9  # with the spare room of an array
_TERM_BYTES = BYTES_OVERHEAD + 80
_ARRAY_BYTES = 90


class Chunks:
    __slots__ = ("arrays", "bounds", "count")

    def __init__(self, entries: array[int]) -> None:
        self.arrays = [entries]
        self.bounds: list[int] = []
        """`bounds[n]` is the greatest value that belongs in `arrays[n]`. The last array has no bound."""
        self.count = len(entries)

    def __len__(self) -> int:
        return self.count

    def add(self, entry: int, shift: int) -> None:
        number = bisect_left(self.bounds, entry)
        entries = self.arrays[number]
        insort(entries, entry)
        self.count += 1
        if len(entries) > CHUNK_SIZE:
            half = len(entries) // 2
            self.arrays[number : number + 1] = entries[:half], entries[half:]
            self.bounds.insert(number, (entries[half] >> shift << shift) - 1)

    def remove(self, lowest: int) -> None:
        number = bisect_left(self.bounds, lowest)
        entries = self.arrays[number]
        del entries[bisect_left(entries, lowest)]
        self.count -= 1
        if len(entries) % (CHUNK_SIZE // 8) == 0:
            self.arrays[number] = entries[:]  # an array keeps its room when it shrinks by one
        if not entries and self.bounds:
            del self.arrays[number], self.bounds[min(number, len(self.bounds) - 1)]


Entries: TypeAlias = "int | array[int] | Chunks"


class Postings:
    def __init__(self, shift: int) -> None:
        self.shift = shift
        """An entry is a document's id, shifted left by this. The lower bits are the owner's."""
        self.lists: dict[bytes, Entries] = {}
        self.terms: SortedList[bytes] = SortedList()
        self.new_terms: dict[int, list[bytes]] = {}
        """Each list belongs to a query that pauses, and gets the terms that are added."""
        self.entry_count = 0
        self._term_bytes = 0

    @property
    def memory(self) -> int:
        return self._term_bytes + self.entry_count * _ENTRY_BYTES

    def add(self, entries: Mapping[bytes, int]) -> None:
        """Add a document's entry to each of its terms."""
        lists = self.lists
        self.entry_count += len(entries)
        for term, entry in entries.items():
            found = lists.get(term)
            if type(found) is array:
                if entry > found[-1]:
                    found.append(entry)
                else:
                    insort(found, entry)
                if len(found) > CHUNK_SIZE:
                    lists[term] = Chunks(found)
            elif type(found) is Chunks:
                found.add(entry, self.shift)
            elif type(found) is int:
                lists[term] = array("q", sorted((found, entry)))
                self._term_bytes += _ARRAY_BYTES
            else:
                lists[term] = entry
                self._term_changed(term, 1)

    def remove(self, id_: int, terms: Mapping[bytes, int]) -> None:
        """Remove a document from terms that have it."""
        lists, lowest = self.lists, id_ << self.shift
        self.entry_count -= len(terms)
        for term in terms:
            found = lists[term]
            if type(found) is array:
                del found[bisect_left(found, lowest)]
                if len(found) == 1:
                    lists[term] = found[0]
                    self._term_bytes -= _ARRAY_BYTES
            elif type(found) is Chunks:
                found.remove(lowest)
                if found.count <= CHUNK_SIZE // 2:
                    lists[term] = array("q", b"".join(found.arrays))
            else:
                del lists[term]
                self._term_changed(term, -1)

    def _term_changed(self, term: bytes, sign: int) -> None:
        """A term is new, or with a negative sign gone."""
        (self.terms.add if sign > 0 else self.terms.remove)(term)
        for new in self.new_terms.values() if sign > 0 else ():
            new.append(term)
        self._term_bytes += sign * (_TERM_BYTES + len(term))

    def count(self, term: bytes) -> int:
        found = self.lists.get(term)
        return 0 if found is None else 1 if isinstance(found, int) else len(found)

    def packed(self, term: bytes) -> bytes:
        """Return the entries of a term that the index has."""
        found = self.lists[term]
        if isinstance(found, Chunks):
            return b"".join(found.arrays)
        return (array("q", (found,)) if isinstance(found, int) else found).tobytes()

    def entries(self, term: bytes) -> Ids:
        return np.frombuffer(self.packed(term), np.int64)

    def entries_at(self, term: bytes, ids: Ids) -> Ids:
        """Return the entry for each id. Where there is none, the result has another document's."""
        found, lowest = self.lists[term], ids << self.shift if self.shift else ids
        if not len(ids):
            return NO_IDS
        if isinstance(found, Chunks) and len(ids) < len(found.arrays):
            numbers = {bisect_left(found.bounds, each) for each in lowest.tolist()}
            entries = np.frombuffer(b"".join([found.arrays[number] for number in sorted(numbers)]), np.int64)
        else:
            entries = self.entries(term)
        return entries.take(entries.searchsorted(lowest), mode="clip")

    def starting_with(self, prefix: bytes) -> Iterator[bytes]:
        return takewhile(lambda term: term.startswith(prefix), self.terms.irange(prefix))
