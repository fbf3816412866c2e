"""Appends entries to the last node of a stream until it is full.

Most entries have the node's fields and the same millisecond as the previous entry. Their common bytes are
cached here, so an append takes a few comparisons and one concatenation. With an automatic id, it also needs
no 128-bit arithmetic.

A node is a listpack (`stream_node_loops.py`). Each entry has its flags, its id as two *deltas* from the
node's first id, its values and an element count. It has field names only if they differ from the node's.
`NUMBERS` holds the encodings of small integers, and `NUMERALS` their decimal texts.
"""

from __future__ import annotations

from typing import NamedTuple

from shoal.node.dataset.structures.listpack import (
    NO_NUMBER,
    NUMBERS,
    SHORT_TEXT_BYTES,
    SHORT_TEXT_PREFIX,
    SHORT_TEXT_SUFFIX,
    SMALL_INT_LIMIT,
    encode_integer,
    encode_text,
)
from shoal.node.dataset.types.stream_ids import NUMERALS, SEQUENCE_BITS, SEQUENCE_MAX, id_prefix
from shoal.node.dataset.types.stream_nodes import ENTRY_OVERHEAD, SAME_FIELDS, ZERO, StreamNode

Pairs = tuple[bytes, ...]
"""An entry's alternating fields and values."""

LARGEST_NODE_BYTES = 1 << 30
_NO_LIMIT = 1 << 62
_COUNTS_GROW_BY = 12
"""An upper bound on the bytes by which a node's two entry counts can grow."""
_NUMBERS_SAVE = 16
"""An upper bound on the bytes saved by encoding a string as an integer."""
_INT64_SIGN = 1 << 63
_SAME_FIELDS = encode_integer(SAME_FIELDS)
"""The flags of an entry that has the node's fields."""


class NodeLimits(NamedTuple):
    """A node is full when it has `max_entries`, or when the next entry's strings would reach `max_bytes`.

    0 disables a limit, but `LARGEST_NODE_BYTES` always applies.
    """

    max_bytes: int = 4096
    max_entries: int = 100

    @property
    def allowed_bytes(self) -> int:
        return min(self.max_bytes or LARGEST_NODE_BYTES, LARGEST_NODE_BYTES)


class NodeFiller:
    """Appends entries with increasing ids to a node."""

    __slots__ = (
        "_allowed_bytes",
        "_allowed_entries",
        "_base",
        "_cached_ms",
        "_delta",
        "_entry_prefix",
        "_entry_suffix",
        "_first_sequence",
        "_id_prefix",
        "_max_cached_id",
        "_max_delta",
        "_name",
        "_safe_bytes",
        "limits",
        "node",
    )

    def __init__(self, node: StreamNode, limits: NodeLimits) -> None:
        self.node = node
        self.limits = limits
        self._allowed_entries = limits.max_entries or _NO_LIMIT
        self._allowed_bytes = limits.allowed_bytes
        # Reserve the node's header, and the most by which an entry's strings can exceed its encoded values.
        others = node.size - len(node.packed) + _COUNTS_GROW_BY
        others += len(b"".join(node.fields)) + _NUMBERS_SAVE * len(node.fields)
        self._safe_bytes = self._allowed_bytes - others
        """An entry is certain to fit if the packed entries and its values stay below this size."""
        self._name = node.fields[0] if len(node.fields) == 1 else None
        """The node's field, if it has exactly one."""
        self._entry_suffix = encode_integer(ENTRY_OVERHEAD - 1 + len(node.fields))
        """The last element of an entry that has the node's fields."""
        # These five are cached for the millisecond of the latest entry.
        self._base = 0
        """The id with a sequence delta of 0."""
        self._max_cached_id = -1
        """The greatest id whose sequence delta is in `NUMBERS`."""
        self._entry_prefix = b""
        """The flags and the millisecond delta of an entry with the node's fields."""
        self._cached_ms = -1
        """That millisecond, or -1 if the latest delta is too negative for `NUMBERS`."""
        self._id_prefix = b""
        """Its text in an id: `ms-`."""

        self._first_sequence = node.first_id & SEQUENCE_MAX
        self._delta = 0
        """The latest sequence number minus the node's first."""
        self._max_delta = min(SMALL_INT_LIMIT - 1, SEQUENCE_MAX - self._first_sequence)
        """The greatest delta for the fast path."""

    def add_next(self, now_ms: int, pairs: Pairs) -> bytes:
        """The fast path: append one short field with the next id in the same millisecond.

        Returns the formatted id. For any other entry, does nothing and returns b"".
        """
        if now_ms != self._cached_ms or len(pairs) != 2:
            return b""
        name, content = pairs
        node = self.node
        size = len(content)
        delta = self._delta + 1
        packed = node.packed
        offsets = node.offsets
        at = len(packed)
        if (
            name != self._name
            or content < NO_NUMBER  # it may have to be encoded as an integer
            or size >= SHORT_TEXT_BYTES
            or delta > self._max_delta
            or at + size + 2 >= self._safe_bytes  # 2: the bytes before and after a short string
            or len(offsets) + node.deleted >= self._allowed_entries
        ):
            return b""
        offsets.append(at)
        before = SHORT_TEXT_PREFIX[size]
        after = SHORT_TEXT_SUFFIX[size]
        packed += b"".join((self._entry_prefix, NUMBERS[delta], before, content, after, self._entry_suffix))
        self._delta = delta
        sequence = self._first_sequence + delta
        return self._id_prefix + (NUMERALS[sequence] if sequence < len(NUMERALS) else b"%d" % sequence)

    def add(self, entry_id: int, pairs: Pairs) -> bool:
        """Add an entry if it is within the limits; False if the node is full."""
        if len(pairs) == 2:
            name, content = pairs
            if name != self._name:
                return self._add_slow(entry_id, pairs)
            size = len(content)
            if content > NO_NUMBER and size < SHORT_TEXT_BYTES:
                text = SHORT_TEXT_PREFIX[size] + content + SHORT_TEXT_SUFFIX[size]
            else:
                text = encode_text(content)
        elif pairs[::2] == self.node.fields:
            text = b"".join(map(encode_text, pairs[1::2]))
        else:
            return self._add_slow(entry_id, pairs)
        node = self.node
        packed = node.packed
        offsets = node.offsets
        at = len(packed)
        if at + len(text) >= self._safe_bytes or len(offsets) + node.deleted >= self._allowed_entries:
            return self._add_slow(entry_id, pairs)
        offsets.append(at)
        if entry_id <= self._max_cached_id:
            self._delta = entry_id - self._base
            packed += self._entry_prefix + NUMBERS[self._delta] + text + self._entry_suffix
        else:
            packed += _SAME_FIELDS + self._encode_deltas(entry_id) + text + self._entry_suffix
        node.last_id = entry_id
        return True

    def _add_slow(self, entry_id: int, pairs: Pairs) -> bool:
        """The slow path of `add`: the fields differ from the node's, or the node may be full."""
        node = self.node
        if len(node.offsets) + node.deleted >= self._allowed_entries:
            return False
        text_bytes = len(b"".join(pairs))
        may_not_fit = len(node.packed) + text_bytes >= self._safe_bytes
        if may_not_fit and node.size + text_bytes >= self._allowed_bytes:
            return False
        self.append(entry_id, pairs)
        return True

    def append(self, entry_id: int, pairs: Pairs) -> None:
        """Add an entry regardless of the limits."""
        node = self.node
        deltas = self._encode_deltas(entry_id)
        if pairs[::2] == node.fields:
            entry = _SAME_FIELDS + deltas + b"".join(map(encode_text, pairs[1::2])) + self._entry_suffix
        else:
            elements = ENTRY_OVERHEAD + 1 + len(pairs)
            node.more_elements += elements - ENTRY_OVERHEAD - len(node.fields)
            texts = encode_integer(len(pairs) // 2) + b"".join(map(encode_text, pairs))
            entry = ZERO + deltas + texts + encode_integer(elements - 1)
        node.offsets.append(len(node.packed))
        node.packed += entry
        node.last_id = entry_id

    def _encode_deltas(self, entry_id: int) -> bytes:
        """Encode the millisecond and sequence deltas from the node's first id, and update the caches."""
        milliseconds = entry_id >> SEQUENCE_BITS
        sequence = entry_id & SEQUENCE_MAX
        delta = self._delta = sequence - self._first_sequence
        distance = _difference(milliseconds - (self.node.first_id >> SEQUENCE_BITS))
        self._base = entry_id - delta
        self._entry_prefix = _SAME_FIELDS + distance
        self._id_prefix = id_prefix(milliseconds)
        if delta >= -SMALL_INT_LIMIT:
            self._cached_ms = milliseconds
            self._max_cached_id = min(self._base + SMALL_INT_LIMIT - 1, entry_id | SEQUENCE_MAX)
        else:
            self._cached_ms = self._max_cached_id = -1
        return distance + _difference(delta)


def _difference(difference: int) -> bytes:
    """Encode a difference of two 64-bit numbers, with wraparound."""
    if -SMALL_INT_LIMIT <= difference < SMALL_INT_LIMIT:
        return NUMBERS[difference]
    return encode_integer((difference + _INT64_SIGN & SEQUENCE_MAX) - _INT64_SIGN)
