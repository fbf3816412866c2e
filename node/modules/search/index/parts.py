"""What the structures of an index have in common, and the two simplest ones."""

from __future__ import annotations

from array import array
from typing import Any, Protocol, TypeAlias

import numpy as np
from numpy.typing import NDArray

from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.index.loops import row_loops
from shoal.node.modules.search.index.tokens import folded
from shoal.node.modules.search.schema.definition import Field

Ids: TypeAlias = NDArray[np.int64]
Mask: TypeAlias = NDArray[np.bool_]
Numbers: TypeAlias = NDArray[np.float64]

NO_IDS: Ids = np.empty(0, np.int64)
BYTES_OVERHEAD = 40
"""What a `bytes` object takes beyond its length, on average."""
_CODE_BYTES = 4
_TEXT_BYTES = BYTES_OVERHEAD + 90


class Part(Protocol):
    """Indexes one aspect of the documents.

    All parts read a document before any stores it, so that one with a wrong value leaves no trace.
    """

    @property
    def memory(self) -> int:
        """In bytes. It falls with each removal, so that eviction sees its progress."""

    def read(self, document: Document) -> Any:
        """Return the content for `put`, or raise `IndexingError`."""

    def put(self, id_: int, content: Any) -> bool:
        """Replace a document's content, or remove it with None. Returns whether it has changed."""

    def grow(self, capacity: int) -> None:
        """Make room for ids below `capacity`."""


def distinct(ids: Ids) -> Ids:
    """Return the ids sorted, and without duplicates.

    The first call of `np.unique` would import `numpy.ma`, which can take all the time of a query.
    """
    ids = np.sort(ids)
    return np.concatenate((ids[:1], ids[1:][ids[1:] != ids[:-1]]))


def grown(column: NDArray[Any], capacity: int, blank: float = 0) -> NDArray[Any]:
    """Return a copy of the array with `capacity` elements, of which the new ones are `blank`."""
    longer = np.empty(capacity, column.dtype)
    if len(column):
        longer[: len(column)] = column
        longer[len(column) :] = blank
    else:
        longer.fill(blank)
    return longer


def grow_list(column: list[Any], capacity: int) -> None:
    column += [None] * (capacity - len(column))


class SortValues:
    """The first string of a SORTABLE field, so that sorting and grouping need not read the documents.

    Each distinct string is stored once. So the strings of a GROUPBY stay in the CPU's cache.
    """

    def __init__(self, field: Field, is_json: bool) -> None:
        self._field = field
        self.keeps_case = is_json or b"UNF" in field.flags
        self._codes = np.empty(0, np.int32)
        """By id: the code of its string, which is a position in `_texts`. 0 stands for no value."""
        self._texts: list[bytes | None] = [None]
        """By code, like `_uses`."""
        self._uses = array("i", [0])
        """By code: how many documents have the string."""
        self._code_of: dict[bytes, int] = {}
        self._free_codes = array("i")
        self.memory = 0

    @property
    def distinct_count(self) -> int:
        return len(self._code_of)

    def read(self, document: Document) -> bytes | None:
        """Return the document's first string in this field, case-folded unless `keeps_case`."""
        strings = document.tags(self._field)
        if not strings:
            return None
        return strings[0] if self.keeps_case else folded(strings[0])

    def put(self, id_: int, content: bytes | None) -> bool:
        """Replace a document's string, or remove it with None. Returns whether it has changed."""
        code = self._codes.item(id_)
        if (old := self._texts[code]) == content:
            return False
        if old is not None:
            self._uses[code] -= 1
            self.memory -= _CODE_BYTES
            if not self._uses[code]:
                self._texts[code] = None
                self._free_codes.append(self._code_of.pop(old))
                self.memory -= _TEXT_BYTES + len(old)
        self._codes[id_] = 0 if content is None else self._use(content)
        return True

    def _use(self, text: bytes) -> int:
        """Count one more use of a string, and return its code. A new string gets a free code."""
        code = self._code_of.get(text)
        if code is None:
            if not self._free_codes:
                self._free_codes.append(len(self._texts))
                self._texts.append(None)
                self._uses.append(0)
            code = self._code_of[text] = self._free_codes.pop()
            self._texts[code] = text
            self.memory += _TEXT_BYTES + len(text)
        self._uses[code] += 1
        self.memory += _CODE_BYTES
        return code

    def grow(self, capacity: int) -> None:
        self._codes = grown(self._codes, capacity)

    def containers(self) -> list[object]:
        """Return the containers that may be too large to free at once when the index is dropped."""
        return [self._texts, self._code_of]

    def of(self, ids: Ids) -> list[Any]:
        """Return the string of each document, or None."""
        return row_loops.picked(self._texts, self._codes[ids].tolist())

    def coded(self, ids: Ids) -> tuple[Ids, list[Any]]:
        """Return the result of `of` in dictionary encoding: positions in a list of the distinct strings.

        The first result has the position for each document, and the second is that list.
        """
        codes = self._codes[ids].astype(np.int64)
        # Count the codes, unless there are more strings than documents. Then sorting the codes is less work.
        present = distinct(codes) if len(self._texts) > len(ids) else np.bincount(codes).nonzero()[0]
        places = np.empty(len(self._texts), np.int64)
        places[present] = np.arange(len(present))
        return places[codes], [self._texts[code] for code in present.tolist()]


class MissingValues:
    """Which documents lack a field with INDEXMISSING."""

    def __init__(self, field: Field) -> None:
        self._path = field.path
        self.is_missing: Mask = np.empty(0, np.bool_)
        self.count = 0
        self.memory = 0

    def read(self, document: Document) -> bool:
        """Return whether the document lacks the field."""
        return not document.has(self._path)

    def put(self, id_: int, content: bool | None) -> bool:
        """Record whether a document lacks the field. None removes it. Returns whether that has changed."""
        if self.is_missing[id_] == bool(content):
            return False
        self.is_missing[id_] = bool(content)
        self.count += 1 if content else -1
        return True

    def grow(self, capacity: int) -> None:
        self.is_missing = grown(self.is_missing, capacity)
