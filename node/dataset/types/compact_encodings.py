"""Which of Redis's internal encodings OBJECT ENCODING names for a value.

Shoal keeps one Python structure per type; the names tell clients and tests what Redis would have
chosen for a value of this size. The limits bound the cost, because a larger value is recognized by its
length alone.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field
from itertools import islice

from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.structures import listpack
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sets import SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_append import NodeLimits
from shoal.node.dataset.types.stream_producers import DEFAULT_LIMITS
from shoal.support.lazy_dataclasses import dataclass

EMBEDDED_STRING_MAX_BYTES = 44
"""Longest string Redis stores in one piece with its object header."""

SAMPLED_ELEMENTS = 16
FEW_ALLOCATIONS = 64
"""Redis frees a value with more in the background."""


@dataclass(slots=True)
class EncodingLimits:
    """The configured size limits of Redis's compact encodings and of streams."""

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
    stream_producers: tuple[int, int] = DEFAULT_LIMITS


def of_string(value: bytes | bytearray, limits: EncodingLimits) -> bytes:
    if isinstance(value, bytearray):  # it was modified in place, as by APPEND
        return b"raw"
    if parse_integer(value) is not None:
        return b"int"
    return b"embstr" if len(value) <= EMBEDDED_STRING_MAX_BYTES else b"raw"


def of_list(value: ListValue, limits: EncodingLimits) -> bytes:
    """Return `listpack` if Redis would fit the whole list into one node, and otherwise `quicklist`."""
    max_elements, max_bytes = _list_node_limits(limits)
    if len(value) > max_elements:
        return b"quicklist"
    size = listpack.HEADER_BYTES + len(listpack.END)
    for element in value:
        size += _packed_size(element, max_bytes)
        if size > max_bytes:
            return b"quicklist"
    return b"listpack"


def of_set(value: SetValue, limits: EncodingLimits) -> bytes:
    if len(value) <= limits.set_max_intset_entries and None not in map(parse_integer, value):
        return b"intset"
    fits = len(value) <= limits.set_max_listpack_entries and _are_short(value, limits.set_max_listpack_value)
    return b"listpack" if fits else b"hashtable"


def of_hash(value: HashValue, limits: EncodingLimits) -> bytes:
    longest = limits.hash_max_listpack_value
    if len(value) > limits.hash_max_listpack_entries or not _are_short(value.flattened(), longest):
        return b"hashtable"
    return b"listpackex" if isinstance(value, ExpiringHash) else b"listpack"


def of_sorted_set(value: SortedSet, limits: EncodingLimits) -> bytes:
    longest = limits.zset_max_listpack_value
    fits = len(value) <= limits.zset_max_listpack_entries and _are_short(value.scores, longest)
    return b"listpack" if fits else b"skiplist"


def estimate_list_nodes(value: ListValue, limits: EncodingLimits) -> int:
    """Estimate from the first elements how many listpacks Redis would split the list into."""
    if len(value) <= FEW_ALLOCATIONS:
        return len(value)  # an upper bound is enough
    max_elements, max_bytes = _list_node_limits(limits)
    sizes = [_packed_size(element, max_bytes) for element in islice(value, SAMPLED_ELEMENTS)]
    per_node = max(1, min(max_elements, max_bytes * len(sizes) // sum(sizes)))
    return -(-len(value) // per_node)


def _list_node_limits(limits: EncodingLimits) -> tuple[int, int]:
    """How many elements and bytes one listpack of a list holds. The sizes -1 to -5 mean 4 to 64 KB."""
    size = limits.list_max_listpack_size
    if size >= 0:
        return max(size, 1), 8192  # Redis caps a node at 8 KB whatever its count
    max_bytes = 2048 << min(-size, 5)
    return max_bytes // 2, max_bytes  # an element takes at least two bytes


def _packed_size(element: bytes, max_bytes: int) -> int:
    """Return an element's size in a listpack. An oversized element is truncated first, to avoid a copy."""
    return len(listpack.encode_text(element[:max_bytes]))


def _are_short(strings: Iterable[bytes], longest: int) -> bool:
    return max(map(len, strings), default=0) <= longest
