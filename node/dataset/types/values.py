"""The value types: one Python type per Redis type.

A string is `bytes`. It becomes a `bytearray` once it is modified in place, so that appends are amortized
O(1). `Database.read_string` always returns `bytes`. The other types are classes, which commands use through
their methods.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.dataset.structures.table import Table, WideTable
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue, PackedHash, WideExpiringHash, WideHash
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream


class SetValue(Table[int]):
    """A set, stored as a table whose values are all 0."""

    __slots__ = ()

    @classmethod
    def of(cls, members: Iterable[bytes]) -> SetValue:
        return cls.holding(dict.fromkeys(members, 0))


class WideSet(WideTable[int], SetValue):
    """A set of many members."""

    __slots__ = ()


SetValue.wide = WideSet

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
    HashValue: b"hash",
    PackedHash: b"hash",
    ExpiringHash: b"hash",
    WideHash: b"hash",
    WideExpiringHash: b"hash",
    SetValue: b"set",
    WideSet: b"set",
    SortedSet: b"zset",
    Stream: b"stream",
}
