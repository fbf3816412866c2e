# cython: annotation_typing=False, nonecheck=True
"""A block of consecutive stream entries, in Redis's listpack layout.

Each entry stores its id as a delta from the node's first id. It omits its field names if they match the first
entry's. So a small entry takes about 30 bytes, and a node is written to RDB unchanged. A node also fills up
exactly when it would in Redis, which matters because `MAXLEN ~` trims whole nodes.

A separate array holds the offsets of the live entries. Ids are found by binary search, and only requested
entries are decoded. A deleted entry stays as a tombstone until its node is dropped. Appending is in
`stream_append.py`.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from itertools import pairwise

from shoal.node.dataset.structures.allocation import STRING_BYTES
from shoal.node.dataset.structures.invariants import ensure
from shoal.node.dataset.structures.listpack import (
    END,
    HEADER_BYTES,
    assemble,
    count_before,
    encode_integer,
    encode_text,
    entries_at,
    id_at,
    index_node,
    integer_at,
    text_at,
)

Entry = tuple[int, list[bytes]]
"""An id with alternating fields and values."""

ENTRY_OVERHEAD = 4
"""The elements of an entry besides its values: flags, two deltas and an element count."""
_HEADER_OVERHEAD = 4
"""The elements of a node's header besides the field names: two entry counts, a field count and a zero."""

OFFSET_BYTES = 4
_EMPTY_BYTES = 800
"""A node's objects with their spare capacity, and its place in the stream."""

DELETED = 1
SAME_FIELDS = 2


class StreamNode:
    """A block of entries starting at `first_id`. `fields` are the field names of the first entry."""

    __slots__ = (
        "_head",
        "deleted",
        "fields",
        "first_id",
        "last_id",
        "more_elements",
        "offsets",
        "owner",
        "packed",
    )

    def __init__(self, first_id: int, fields: Sequence[bytes]) -> None:
        self.first_id = first_id
        self.last_id = first_id
        """The greatest id ever put here, deleted or not."""
        self.fields = tuple(fields)
        self.deleted = 0
        """How many entries are only marked as deleted."""
        self._head = encode_integer(len(self.fields)) + b"".join(map(encode_text, self.fields)) + ZERO
        """The end of the node's header: the number of fields, their names and a zero."""
        self.packed = bytearray()
        """The elements of all entries."""
        self.offsets = array("I")
        """The offset of each live entry in `packed`."""
        self.more_elements = 0
        """The additional elements of entries that have their own field names."""
        self.owner: object = None
        """The token of the one stream that may change this node."""

    @classmethod
    def of_listpack(cls, first_id: int, blob: bytes) -> StreamNode:
        """The reverse of `listpack`. Raises ValueError if the bytes are damaged or unusual."""
        fields, start, offsets, deleted, more_elements, last_id = index_node(blob, first_id)
        node = cls(first_id, fields)
        node.packed = bytearray(memoryview(blob)[start:-1])
        node.offsets = array("I", offsets)
        node.deleted = deleted
        node.more_elements = more_elements
        node.last_id = last_id
        return node

    def __len__(self) -> int:
        """The number of live entries."""
        return len(self.offsets)

    @property
    def size(self) -> int:
        """The size of the listpack in bytes."""
        counts = len(encode_integer(len(self))) + len(encode_integer(self.deleted))
        return HEADER_BYTES + counts + len(self._head) + len(self.packed) + len(END)

    @property
    def memory_bytes(self) -> int:
        """The memory of the node. Only appending changes it, because a deleted entry keeps its bytes."""
        names = len(self.fields) * STRING_BYTES + 2 * len(self._head)
        return _EMPTY_BYTES + names + len(self.packed) + (len(self.offsets) + self.deleted) * OFFSET_BYTES

    def delete(self, start: int, stop: int) -> None:
        """Mark the entries at these positions as deleted."""
        for offset in self.offsets[start:stop]:
            self.packed[offset] |= DELETED
        self.deleted += stop - start
        del self.offsets[start:stop]

    # --- reading -----------------------------------------------------------------------------------

    def position(self, entry_id: int) -> int:
        """Return the number of live entries with a smaller id."""
        if entry_id <= self.first_id:
            return 0
        if entry_id > self.last_id:
            return len(self.offsets)
        return count_before(self.packed, self.offsets, self.first_id, entry_id)

    def id(self, position: int) -> int:
        """The id of the entry at this position."""
        return id_at(self.packed, self.offsets[position], self.first_id)

    def entries(self, start: int, stop: int) -> list[Entry]:
        """The entries at these positions."""
        return entries_at(self.packed, self.offsets[start:stop], self.first_id, self.fields)

    def copy(self) -> StreamNode:
        """Return an independent copy."""
        other = StreamNode(self.first_id, ())
        other.last_id = self.last_id
        other.fields = self.fields
        other.deleted = self.deleted
        other._head = self._head
        other.more_elements = self.more_elements
        other.packed = bytearray(self.packed)
        other.offsets = self.offsets[:]
        return other

    def listpack(self) -> bytes:
        """The node as Redis keeps it."""
        counts = encode_integer(len(self)) + encode_integer(self.deleted)
        alike = (len(self) + self.deleted) * (ENTRY_OVERHEAD + len(self.fields))
        elements = _HEADER_OVERHEAD + len(self.fields) + alike + self.more_elements
        return assemble(elements, counts + self._head + self.packed)

    def check(self) -> None:
        """Raise InvariantError unless every entry, deleted or not, begins where the one before ends."""
        packed = self.packed
        at = 0
        known = list[int]()
        entries = more_elements = 0
        while at < len(packed):
            if not packed[at] & DELETED:
                known.append(at)
            at, more = self._end_of_entry(at)
            entries += 1
            more_elements += more
        ensure(known == self.offsets.tolist(), "the offsets are those of all entries that are there")
        ensure(entries == len(self) + self.deleted, "the deleted entries are counted")
        ensure(more_elements == self.more_elements, "the elements of entries with other fields are counted")
        ids = [self.id(position) for position in range(len(self))]
        ensure(all(one < other for one, other in pairwise(ids)), "each id is greater than the one before")
        if ids:
            is_inside = self.first_id <= ids[0] and ids[-1] <= self.last_id
            ensure(is_inside, "no id is less than the node's first or greater than its last")

    def _end_of_entry(self, at: int) -> tuple[int, int]:
        """Return the end of the entry at this offset, and its contribution to `more_elements`."""
        packed = self.packed
        flags = packed[at]
        start = at
        _, at = integer_at(packed, at)
        for _ in range(2):  # the deltas of the id
            _, at = integer_at(packed, at)
        texts = len(self.fields)
        elements = ENTRY_OVERHEAD + len(self.fields)
        if not flags & SAME_FIELDS:
            count, at = integer_at(packed, at)
            texts = 2 * count
            elements = ENTRY_OVERHEAD + 1 + 2 * count
        for _ in range(texts):
            _, at = text_at(packed, at)
        declared, at = integer_at(packed, at)
        ensure(declared == elements - 1, f"the entry at {start} says how many elements stand before its end")
        return at, elements - ENTRY_OVERHEAD - len(self.fields)


ZERO = encode_integer(0)
"""Ends a node's header. Also the flags of an entry with its own field names."""
