"""Estimates the memory of values from CPython's object sizes, for MEMORY USAGE.

Each byte string and container counts with its overhead. Shared objects, such as small integers, do not count.
"""

from __future__ import annotations

from sys import getsizeof

from shoal.node.dataset.algorithms.sampling import estimate_total
from shoal.node.dataset.types.hashes import HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.pure_hashes import PackedHash
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, Value
from shoal.node.implementation import IS_COMPILED

POINTER_BYTES = 8


def key_bytes(key: bytes, value: Value, *, expires: bool, samples: int) -> int:
    """Estimate a key, its table entries and its value from `samples` elements (0 for all)."""
    entry = getsizeof(key) + 4 * POINTER_BYTES
    expiry = 4 * POINTER_BYTES if expires else 0
    return entry + expiry + value_bytes(value, samples)


def value_bytes(value: Value, samples: int = 0) -> int:
    match value:
        case bytes() | bytearray():
            return getsizeof(value)
        case ListValue() | SortedSet():
            return value.memory_bytes(samples)
        case HashValue() | SetValue() if IS_COMPILED:
            return getsizeof(value)
        case PackedHash():
            return getsizeof(value) + getsizeof(value.packed)
        case HashValue():
            pairs = (getsizeof(field) + getsizeof(content) for field, content in value.items())
            return getsizeof(value) + estimate_total(pairs, len(value), samples)
        case SetValue():
            return getsizeof(value) + estimate_total(map(getsizeof, value), len(value), samples)
        case Stream():
            nodes = (node.memory_bytes + 4 * POINTER_BYTES for node in value.nodes.values())
            groups = (getsizeof(name) + _group_bytes(group, samples) for name, group in value.groups.items())
            own = getsizeof(value) + getsizeof(value.nodes) + getsizeof(value.groups)
            return own + estimate_total(nodes, len(value.nodes), samples) + sum(groups)


def _group_bytes(group: ConsumerGroup, samples: int) -> int:
    pending = (
        getsizeof(entry_id) + getsizeof(entry) + 8 * POINTER_BYTES
        for entry_id, entry in group.pending.items()
    )
    consumers = (
        getsizeof(one) + getsizeof(name) + getsizeof(one.pending) for name, one in group.consumers.items()
    )
    own = getsizeof(group) + getsizeof(group.pending) + getsizeof(group.consumers)
    return (
        own
        + estimate_total(pending, len(group.pending), samples)
        + estimate_total(consumers, len(group.consumers), samples)
    )
