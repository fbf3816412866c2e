"""The built-in value types, and the operations that work on a value of any type.

A string is `bytes`. It becomes a `bytearray` once it is modified in place, so that appends are amortized
O(1). `Database.read_string` always returns `bytes`. The other types are classes, which commands use through
their methods. Plug-ins add types through `module_values.py`.
"""

from __future__ import annotations

from collections.abc import Sized
from operator import methodcaller
from typing import cast

from shoal.node.dataset.algorithms.digests import add, add_digest, chain, chain_all
from shoal.node.dataset.algorithms.grisu import grisu_text
from shoal.node.dataset.types import compact_encodings as encodings
from shoal.node.dataset.types.compact_encodings import EncodingLimits
from shoal.node.dataset.types.hashes import HASH_CLASSES, ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sets import SET_CLASSES
from shoal.node.dataset.types.sets import SetValue as SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_ids import SEQUENCE_BITS, SEQUENCE_MAX
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.value_type import VALUE_TYPES, ValueType, register
from shoal.node.resp.replies import BulkPairs, SetReply
from shoal.node.resp.writer import allow_as_reply

StringValue = bytes | bytearray
Value = bytes | bytearray | ListValue | HashValue | SetValue | SortedSet | Stream


def type_of(value: Value) -> ValueType[Value]:
    return VALUE_TYPES[type(value)]


def type_name(value: Value) -> bytes:
    """Return the name that TYPE reports."""
    return VALUE_TYPES[type(value)].name


def copy_value(value: Value) -> Value:
    """Return an independent copy."""
    return type_of(value).copy(value)


def parts_of(value: Value) -> int:
    """Return the cost of saving the value, counted in short elements."""
    return VALUE_TYPES[type(value)].effort(value)


def encoding_of(value: Value, limits: EncodingLimits) -> bytes:
    """Return the encoding that Redis 8.0 would choose if it built this value from scratch."""
    return VALUE_TYPES[type(value)].encoding(value, limits)


def is_empty(value: Value) -> bool:
    """Whether this is a container that has no elements and needs some. No key may hold it."""
    return not VALUE_TYPES[type(value)].may_be_empty and not len(cast(Sized, value))


# --- the built-in types --------------------------------------------------------------------------------


def _set_digest(digest: int, value: SetValue) -> int:
    for member in value:
        digest = add(digest, member)
    return digest


def _sorted_set_digest(digest: int, value: SortedSet) -> int:
    for score, member in value:
        digest = add_digest(digest, chain(0, member, grisu_text(score)))
    return digest


def _hash_digest(digest: int, value: HashValue) -> int:
    expiries = value.expiries.at if isinstance(value, ExpiringHash) else ()
    for field, content in value.pairs():
        pair = chain(0, field, content)
        digest = add_digest(digest, add(pair, b"!!hexpire!!") if field in expiries else pair)
    return digest


def _stream_digest(digest: int, value: Stream) -> int:
    for entry_id, pairs in value.entries():
        digest = chain(digest, b"%d.%d" % (entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX), *pairs)
    return digest


def _stream_effort(value: Stream) -> int:
    return len(value) + sum(len(group.pending) + len(group.consumers) for group in value.groups.values())


_copied, _check = methodcaller("copied"), methodcaller("check")
_pieces = methodcaller("pieces")
"""Only the compiled containers have this, and only the compiled store calls it."""

STRING: ValueType[StringValue] = ValueType(
    b"string", 0, copy=lambda value: value[:], effort=lambda value: 1, encoding=encodings.of_string,
    digest=chain, check=lambda value: None, may_be_empty=True,
)  # fmt: skip
LIST: ValueType[ListValue] = ValueType(
    b"list", 1, copy=_copied, effort=len, encoding=encodings.of_list, digest=chain_all, check=_check,
    pieces=_pieces,
)  # fmt: skip
SET: ValueType[SetValue] = ValueType(
    b"set", 2, copy=_copied, effort=len, encoding=encodings.of_set, digest=_set_digest, check=_check,
    pieces=_pieces,
)  # fmt: skip
SORTED_SET: ValueType[SortedSet] = ValueType(
    b"zset", 3, copy=_copied, effort=len, encoding=encodings.of_sorted_set, digest=_sorted_set_digest,
    check=_check, pieces=_pieces,
)  # fmt: skip
HASH: ValueType[HashValue] = ValueType(
    b"hash", 4, copy=_copied, effort=len, encoding=encodings.of_hash, digest=_hash_digest, check=_check,
    pieces=_pieces,
)  # fmt: skip
STREAM: ValueType[Stream] = ValueType(
    b"stream", 6, copy=_copied, effort=_stream_effort, encoding=lambda value, limits: b"stream",
    digest=_stream_digest, check=_check, may_be_empty=True, pieces=_pieces,
)  # fmt: skip

register(STRING, bytes, bytearray)
register(LIST, ListValue)
register(SET, *SET_CLASSES)
register(SORTED_SET, SortedSet)
register(HASH, *HASH_CLASSES)
register(STREAM, Stream)

allow_as_reply(HASH_CLASSES, lambda value: BulkPairs(value.flattened()))
allow_as_reply(SET_CLASSES, lambda value: SetReply(list(value)))
