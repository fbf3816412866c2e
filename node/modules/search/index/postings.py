"""An inverted index: for each term, a sorted list of 64-bit entries, one for each document that has it.

Most terms are rare and a few are everywhere, so a list has three forms: one integer, an array, and `Chunks`
of arrays. A change moves at most one chunk, and a removal frees its memory at once. Lookups return copies,
because an array cannot change its size while numpy looks at it.

An entry is the document's id shifted left by `shift`. The low bits belong to the owner: a TEXT index keeps
fields and a frequency there, and a TAG index has none. The base class holds the lists, in `lists`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterator
from itertools import takewhile

import numpy as np
from sortedcontainers import SortedList

from shoal.node.modules.search.index.loops import index_loops
from shoal.node.modules.search.index.parts import BYTES_OVERHEAD, NO_IDS, Ids

CHUNK_SIZE = 2048

_ENTRY_BYTES = 9  # with the spare room of an array
_TERM_BYTES = BYTES_OVERHEAD + 80
_ARRAY_BYTES = 90


class Postings(index_loops.EntryLists):
    """The posting list of each term, and all terms in sorted order for prefix and pattern searches."""

    def __init__(self, shift: int) -> None:
        super().__init__(shift, CHUNK_SIZE)
        self.terms: SortedList[bytes] = SortedList()
        self.new_terms: dict[int, list[bytes]] = {}
        """Each list belongs to a query that pauses, and gets the terms that are added."""
        self._term_bytes = 0

    @property
    def memory(self) -> int:
        return self._term_bytes + self.long_lists * _ARRAY_BYTES + self.entry_count * _ENTRY_BYTES

    def term_changed(self, term: bytes, sign: int) -> None:
        """Add a term to the sorted `terms` if `sign` is positive, and otherwise remove it."""
        (self.terms.add if sign > 0 else self.terms.remove)(term)
        # Tell each paused query of a new term.
        for new in self.new_terms.values() if sign > 0 else ():
            new.append(term)
        self._term_bytes += sign * (_TERM_BYTES + len(term))

    def packed(self, term: bytes) -> bytes:
        """Return the entries of a term that the index has, as the bytes of 64-bit integers."""
        found = self.lists[term]
        if isinstance(found, index_loops.Chunks):
            return b"".join(found.arrays)
        return bytes(array("q", (found,)) if isinstance(found, int) else found)

    def entries(self, term: bytes) -> Ids:
        return np.frombuffer(self.packed(term), np.int64)

    def entries_at(self, term: bytes, ids: Ids) -> Ids:
        """Return a term's entry for each id.

        Where a document lacks the term, the result has another document's entry, so the caller must compare
        the ids.
        """
        found = self.lists[term]
        lowest = ids << self.shift if self.shift else ids
        if not len(ids):
            return NO_IDS
        if isinstance(found, index_loops.Chunks) and len(ids) < len(found.arrays):
            # With so few ids, copy only the chunks that can have their entries.
            chunk_numbers = {bisect_left(found.bounds, each) for each in lowest.tolist()}
            entries = np.frombuffer(
                b"".join([found.arrays[number] for number in sorted(chunk_numbers)]), np.int64
            )
        else:
            entries = self.entries(term)
        return entries.take(entries.searchsorted(lowest), mode="clip")

    def starting_with(self, prefix: bytes) -> Iterator[bytes]:
        return takewhile(lambda term: term.startswith(prefix), self.terms.irange(prefix))
