"""The built-in value types, and the operations that work on a value of any type.

A string is `bytes`. It becomes a `bytearray` once it is modified in place, so that appends are amortized
O(1). `Database.read_string` always returns `bytes`. The other types are classes, which commands use through
their methods. Plug-ins add types through `module_values.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Sized
from operator import methodcaller
from sys import getsizeof
from typing import TYPE_CHECKING, TypeVar, cast

from shoal.node.dataset.algorithms.digests import add, add_digest, chain, chain_all
from shoal.node.dataset.algorithms.grisu import grisu_text
from shoal.node.dataset.structures.allocation import allocated
from shoal.node.dataset.types import compact_encodings as encodings
from shoal.node.dataset.types.compact_encodings import EncodingLimits
from shoal.node.dataset.types.hashes import HASH_CLASSES, ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.module_values import ModuleValue
from shoal.node.dataset.types.sets import SET_CLASSES
from shoal.node.dataset.types.sets import SetValue as SetValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.stream_ids import SEQUENCE_BITS, SEQUENCE_MAX
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.value_type import VALUE_TYPES, ValueType, register
from shoal.node.resp.replies import BulkPairs, SetReply
from shoal.node.resp.writer import allow_as_reply

StringValue = bytes | bytearray
_LoadedValue = bytes | bytearray | ListValue | HashValue | SetValue | SortedSet | Stream | ModuleValue

if TYPE_CHECKING:  # a node loads arrays on first use
    from shoal.node.dataset.types.arrays import ArrayValue

    Value = _LoadedValue | ArrayValue
else:
    Value = _LoadedValue

C = TypeVar("C", bound=Sized)


def type_of(value: Value) -> ValueType[Value]:
    return VALUE_TYPES[type(value)]


def type_name(value: Value) -> bytes:
    """Return the name that TYPE reports."""
    return VALUE_TYPES[type(value)].name


def copy_value(value: Value) -> Value:
    """Return an independent copy."""
    return type_of(value).copy(value)


def effort_of(value: Value) -> int:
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
    """Mix a set into a DEBUG DIGEST. `add` ignores the order of its parts, and `chain` does not."""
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
    """Count the items that saving a stream writes. A snapshot writes a value with many in pieces."""
    of_groups = sum(1 + len(group.pending) + len(group.consumers) for group in value.groups.values())
    return len(value) + of_groups + (0 if value.producers is None else value.producers.tracked)


def _stream_allocations(value: Stream, limits: EncodingLimits) -> int:
    """Estimate how many allocations Redis would free, which decides whether UNLINK counts as lazy."""
    return value.radix_nodes + sum(1 + len(group.pending) for group in value.groups.values())


def _container(
    name: bytes,
    number: int,
    encoding: Callable[[C, EncodingLimits], bytes],
    digest: Callable[[int, C], int],
    allocations: Callable[[C, EncodingLimits], int] | None = None,
) -> ValueType[C]:
    """Describe a container type, whose operations are methods of its values.

    Only the compiled containers have `pieces`, and only the compiled store calls it.
    """
    copied, memory_bytes, check, pieces = map(methodcaller, ("copied", "memory_bytes", "check", "pieces"))
    return ValueType(
        name,
        number,
        copied,
        len,
        memory_bytes,
        encoding,
        digest,
        check,
        allocations=allocations,
        pieces=pieces,
    )


STRING: ValueType[StringValue] = ValueType(
    name=b"string",
    number=0,
    copy=lambda value: value[:],
    effort=lambda value: 1,
    memory_bytes=lambda value: allocated(getsizeof(value)),
    encoding=encodings.of_string,
    digest=chain,
    check=lambda value: None,
    may_be_empty=True,
)
LIST = _container(b"list", 1, encodings.of_list, chain_all, encodings.estimate_list_nodes)
SET = _container(b"set", 2, encodings.of_set, _set_digest)
SORTED_SET = _container(b"zset", 3, encodings.of_sorted_set, _sorted_set_digest)
HASH = _container(b"hash", 4, encodings.of_hash, _hash_digest)
STREAM: ValueType[Stream] = ValueType(
    name=b"stream",
    number=6,
    copy=Stream.copied,
    effort=_stream_effort,
    memory_bytes=Stream.memory_bytes,
    encoding=lambda value, limits: b"stream",
    digest=_stream_digest,
    check=Stream.check,
    may_be_empty=True,
    allocations=_stream_allocations,
    needs_redis_8_8=lambda value: value.has_newer_state,
    pieces=methodcaller("pieces"),
)

register(STRING, bytes, bytearray)
register(LIST, ListValue)
register(SET, *SET_CLASSES)
register(SORTED_SET, SortedSet)
register(HASH, *HASH_CLASSES)
register(STREAM, Stream)

allow_as_reply(HASH_CLASSES, lambda value: BulkPairs(value.flattened()))
allow_as_reply(SET_CLASSES, lambda value: SetReply(list(value)))
