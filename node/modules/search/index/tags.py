"""The index of a TAG field."""

from __future__ import annotations

from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.index.parts import BYTES_OVERHEAD, grow_list
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.schema.definition import Field

Tags = bytes | tuple[bytes, ...]
"""One tag needs no tuple."""


class TagIndex:
    """Finds documents by their tags. As a `Part`, it first `read`s a document, and then `put`s the result."""

    def __init__(self, field: Field) -> None:
        self.field = field
        self.keeps_case = b"CASESENSITIVE" in field.flags
        self._keeps_empty = b"INDEXEMPTY" in field.flags
        self.postings = Postings(shift=0)
        self._tags: list[Tags | None] = []
        """By id: its tags, which tell the entries to remove when it changes."""
        self._tag_bytes = 0
        self.memory = 0

    def read(self, document: Document) -> Tags | None:
        texts = document.tags(self.field)
        return word_loops.distinct_tags(texts, self.field.separator, self.keeps_case, self._keeps_empty)

    def put(self, id_: int, content: Tags | None) -> bool:
        """Replace a document's tags, or remove them with None. Returns whether they have changed."""
        old = self._tags[id_]
        if old == content:
            return False
        self._tags[id_] = content
        if old is not None:
            self.postings.remove(id_, (old,) if isinstance(old, bytes) else old)
            self._tag_bytes -= _size(old)
        if content is not None:
            self.postings.add({content: id_} if isinstance(content, bytes) else dict.fromkeys(content, id_))
            self._tag_bytes += _size(content)
        self.memory = self._tag_bytes + self.postings.memory
        return True

    def containers(self) -> list[object]:
        """Return the containers that may be too large to free at once when the index is dropped."""
        return [self.postings.lists, self.postings.terms, self._tags]

    def grow(self, capacity: int) -> None:
        grow_list(self._tags, capacity)


def _size(tags: Tags) -> int:
    return 8 + BYTES_OVERHEAD + (len(tags) if isinstance(tags, bytes) else sum(map(_size, tags)))
