"""Estimates the memory of values from CPython's object sizes, for MEMORY USAGE.

Each byte string and container counts with its overhead. Shared objects, such as small integers, do not count.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice
from sys import getsizeof

from shoal.node.dataset.types.hashes import HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.pure_hashes import PackedHash
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_groups import ConsumerGroup
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, Value
from shoal.node.implementation import IS_COMPILED

FLOAT_BYTES = getsizeof(0.5)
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
        case ListValue():
            return _list_bytes(value, samples)
        case HashValue() | SetValue() if IS_COMPILED:
            return getsizeof(value)
        case PackedHash():
            return getsizeof(value) + getsizeof(value.packed)
        case HashValue():
            pairs = (getsizeof(field) + getsizeof(content) for field, content in value.items())
            return getsizeof(value) + _total(pairs, len(value), samples)
        case SetValue():
            return getsizeof(value) + _total(map(getsizeof, value), len(value), samples)
        case SortedSet():
            members = (getsizeof(member) + FLOAT_BYTES + 2 * POINTER_BYTES for member in value.scores)
            return getsizeof(value.scores) + _total(members, len(value.scores), samples)

        case Stream():
            nodes = (node.memory_bytes + 4 * POINTER_BYTES for node in value.nodes.values())
            groups = (getsizeof(name) + _group_bytes(group, samples) for name, group in value.groups.items())
            own = getsizeof(value) + getsizeof(value.nodes) + getsizeof(value.groups)
            return own + _total(nodes, len(value.nodes), samples) + sum(groups)


def _list_bytes(value: ListValue, samples: int) -> int:
    """Measure both ends, which are short, and a sample of the nodes."""
    nodes = (
        getsizeof(node) + (sum(map(getsizeof, node)) if isinstance(node, tuple) else 0)
        for node in value.nodes
    )
    ends = sum(map(getsizeof, (value.head, value.tail, *value.head, *value.tail)))
    own = getsizeof(value) + (getsizeof(value.nodes) if value.nodes else 0)
    return own + ends + _total(nodes, len(value.nodes), samples)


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
        own + _total(pending, len(group.pending), samples) + _total(consumers, len(group.consumers), samples)
    )


def _total(sizes: Iterable[int], count: int, samples: int) -> int:
    """Sum the sizes, or extrapolate from the first `samples`."""
    if not samples or samples >= count:
        return sum(sizes)
    return sum(islice(sizes, samples)) * count // samples
