"""Which of Redis's internal encodings OBJECT ENCODING names for a value.

Shoal keeps one Python structure per type; the names tell clients and tests what Redis would have
chosen for a value of this size.
"""

from __future__ import annotations

from dataclasses import field
from itertools import islice

from shoal.lazy_dataclasses import dataclass
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.structures import listpack
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, Value

EMBEDDED_STRING_MAX_BYTES = 44
"""Longest string Redis stores in one piece with its object header."""

SAMPLED_ELEMENTS = 16


@dataclass(slots=True)
class EncodingLimits:
    """The configured size limits of Redis's compact encodings and of stream nodes."""

    hash_max_listpack_entries: int = 512
    hash_max_listpack_value: int = 64
    set_max_intset_entries: int = 512
    set_max_listpack_entries: int = 128
    set_max_listpack_value: int = 64
    zset_max_listpack_entries: int = 128
    zset_max_listpack_value: int = 64
    list_max_listpack_size: int = -2
    hll_sparse_max_bytes: int = 3000
    stream_nodes: NodeLimits = field(default_factory=NodeLimits)


def encoding_of(value: Value, limits: EncodingLimits) -> bytes:
    """Return the encoding that Redis 8.0 would choose if it built this value from scratch.

    The limits bound the cost, because a larger value is recognized by its length alone.
    """
    match value:
        case bytearray():
            return b"raw"
        case bytes():
            if parse_integer(value) is not None:
                return b"int"
            return b"embstr" if len(value) <= EMBEDDED_STRING_MAX_BYTES else b"raw"
        case ListValue():
            return b"listpack" if _is_compact_list(value, limits) else b"quicklist"
        case HashValue():
            packed = b"listpackex" if isinstance(value, ExpiringHash) else b"listpack"
            return packed if _is_compact_hash(value, limits) else b"hashtable"
        case SetValue():
            is_intset = len(value) <= limits.set_max_intset_entries and all(
                parse_integer(member) is not None for member in value
            )
            if is_intset:
                return b"intset"
            return b"listpack" if _is_compact_set(value, limits) else b"hashtable"
        case SortedSet():
            return b"listpack" if _is_compact_sorted_set(value, limits) else b"skiplist"
        case Stream():
            return b"stream"


def estimate_list_nodes(value: ListValue, limits: EncodingLimits) -> int:
    """Estimate from the first elements how many listpacks Redis would split the list into."""
    max_elements, max_bytes = _list_node_limits(limits)
    sizes = [_packed_size(element, max_bytes) for element in islice(value, SAMPLED_ELEMENTS)]
    per_node = max(1, min(max_elements, max_bytes * len(sizes) // sum(sizes)))
    return -(-len(value) // per_node)


def _list_node_limits(limits: EncodingLimits) -> tuple[int, int]:
    """How many elements and bytes one listpack of a list holds. The sizes -1 to -5 mean 4 to 64 KB."""
    size = limits.list_max_listpack_size
    if size >= 0:
        return max(size, 1), 8192
    max_bytes = 2048 << min(-size, 5)
    return max_bytes // 2, max_bytes


def _packed_size(element: bytes, max_bytes: int) -> int:
    """Return an element's size in a listpack. An oversized element is truncated first, to avoid a copy."""
    return len(listpack.encode_text(element[:max_bytes]))


def _is_compact_list(value: ListValue, limits: EncodingLimits) -> bool:
    max_elements, max_bytes = _list_node_limits(limits)
    if len(value) > max_elements:
        return False
    size = listpack.HEADER_BYTES + len(listpack.END)
    for element in value:
        size += _packed_size(element, max_bytes)
        if size > max_bytes:
            return False
    return True


def _is_compact_set(value: SetValue, limits: EncodingLimits) -> bool:
    longest = limits.set_max_listpack_value
    return len(value) <= limits.set_max_listpack_entries and all(len(member) <= longest for member in value)


def _is_compact_hash(value: HashValue, limits: EncodingLimits) -> bool:
    longest = limits.hash_max_listpack_value
    return len(value) <= limits.hash_max_listpack_entries and all(
        len(field) <= longest and len(content) <= longest for field, content in value.pairs()
    )


def _is_compact_sorted_set(value: SortedSet, limits: EncodingLimits) -> bool:
    longest = limits.zset_max_listpack_value
    return len(value) <= limits.zset_max_listpack_entries and all(
        len(member) <= longest for member in value.scores
    )
