"""What the structures of an index have in common, and the two simplest ones."""

from __future__ import annotations

from typing import Any, Protocol, TypeAlias

import numpy as np
from numpy.typing import NDArray

from shoal.node.modules.search.definition import Field
from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.index.tokens import lowered

Ids: TypeAlias = NDArray[np.int64]
Mask: TypeAlias = NDArray[np.bool_]
Numbers: TypeAlias = NDArray[np.float64]

NO_IDS: Ids = np.empty(0, np.int64)
BYTES_OVERHEAD = 40
"""What a `bytes` object takes beyond its length, on average."""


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
    """The first call of `np.unique` would import `numpy.ma`, which can take all the time of a query."""
    ids = np.sort(ids)
    return np.concatenate((ids[:1], ids[1:][ids[1:] != ids[:-1]]))


def grown(column: NDArray[Any], capacity: int, blank: float = 0) -> NDArray[Any]:
    return np.concatenate((column, np.full(capacity - len(column), blank, column.dtype)))


def grow_list(column: list[Any], capacity: int) -> None:
    column += [None] * (capacity - len(column))


class SortValues:
    """The first string of a SORTABLE field, so that sorting need not read the documents."""

    def __init__(self, field: Field) -> None:
        self._field = field
        self._keeps_case = b"UNF" in field.flags
        self.values: list[bytes | None] = []
        self.memory = 0

    def read(self, document: Document) -> bytes | None:
        strings = document.tags(self._field)
        if not strings:
            return None
        return strings[0] if self._keeps_case else lowered(strings[0])

    def put(self, id_: int, content: bytes | None) -> bool:
        old = self.values[id_]
        if old == content:
            return False
        self.values[id_] = content
        self.memory += _size(content) - _size(old)
        return True

    def grow(self, capacity: int) -> None:
        grow_list(self.values, capacity)


def _size(text: bytes | None) -> int:
    return 0 if text is None else 8 + BYTES_OVERHEAD + len(text)


class MissingValues:
    """Which documents lack a field with INDEXMISSING."""

    def __init__(self, field: Field) -> None:
        self._path = field.path
        self.is_missing: Mask = np.empty(0, np.bool_)
        self.count = 0
        self.memory = 0

    def read(self, document: Document) -> bool:
        return not document.has(self._path)

    def put(self, id_: int, content: bool | None) -> bool:
        if self.is_missing[id_] == bool(content):
            return False
        self.is_missing[id_] = bool(content)
        self.count += 1 if content else -1
        return True

    def grow(self, capacity: int) -> None:
        self.is_missing = grown(self.is_missing, capacity)
