"""The value types: one Python type per Redis type.

A string is `bytes`. It becomes a `bytearray` once it is modified in place, so that appends are amortized
O(1). `Database.read_string` always returns `bytes`. The other types are classes, which commands use through
their methods.
"""

from __future__ import annotations

from shoal.node.dataset.types.hashes import HASH_CLASSES, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sets import SET_CLASSES
from shoal.node.dataset.types.sets import SetValue as SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream
from shoal.node.resp.replies import BulkPairs, SetReply
from shoal.node.resp.writer import allow_as_reply

StringValue = bytes | bytearray
Value = bytes | bytearray | ListValue | HashValue | SetValue | SortedSet | Stream


def type_name(value: Value) -> bytes:
    """Return the name that TYPE reports."""
    return _TYPE_NAMES[type(value)]


def copy_value(value: Value) -> Value:
    """Return an independent copy."""
    if isinstance(value, bytes | bytearray):
        return value[:]
    return value.copied()


def parts_of(value: Value) -> int:
    """Return the number of elements, as a measure of the cost of iterating over the value."""
    if isinstance(value, bytes | bytearray):
        return 1
    if isinstance(value, Stream):
        return len(value) + sum(len(group.pending) for group in value.groups.values())
    return len(value)


_TYPE_NAMES: dict[type, bytes] = {
    bytes: b"string",
    bytearray: b"string",
    ListValue: b"list",
    **dict.fromkeys(HASH_CLASSES, b"hash"),
    **dict.fromkeys(SET_CLASSES, b"set"),
    SortedSet: b"zset",
    Stream: b"stream",
}

allow_as_reply(HASH_CLASSES, lambda value: BulkPairs(value.flattened()))
allow_as_reply(SET_CLASSES, lambda value: SetReply(list(value)))
