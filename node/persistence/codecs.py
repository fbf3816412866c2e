"""How each value type is written: in RDB format, and as the commands that create it.

The RDB forms are the plain ones that every version loads, with two exceptions. Redis 8 and Valkey 9 each read
only their own encoding of a hash with expiring fields. And the listpacks of a stream have two forms
(`structures/listpack.py`). `rdb_values.py` reads all forms.

`native/rdb_batches.pyx` writes the same bytes for small values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence, Sized
from itertools import chain, islice
from struct import pack
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from shoal.node.dataset.types import values
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.module_values import Command, ModuleValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.value_type import VALUE_TYPES
from shoal.node.dataset.types.values import SetValue, StringValue, Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.module_encoding import encode_saved, started
from shoal.node.persistence.rdb_primitives import StringEncoder, encode_length, encode_string
from shoal.node.persistence.rdb_streams import encode_stream
from shoal.node.persistence.stream_commands import stream_commands
from shoal.node.resp.floats import format_floats
from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.node.dataset.types.arrays import ArrayValue

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_batches import encode_each as _encode_each
    from shoal.node.persistence.native.rdb_batches import encode_expiring, encode_scored
else:
    _encode_each = map

ELEMENTS_PER_COMMAND = 64
"""Loading a large container from a single command would stall the server."""
BYTES_PER_COMMAND = 80 * 1024
"""Only a single element may exceed this."""

V = TypeVar("V")


class Dialect(NamedTuple):
    """The choices that RDB leaves to a writer."""

    string: StringEncoder = encode_string
    """Encodes each string, with or without compression."""
    for_valkey: bool = False
    """Whether a hash with expiring fields gets Valkey's encoding instead of Redis's."""
    pads_listpacks: bool = False
    """Whether the listpacks of streams get the form that Redis up to 8.2 and Valkey 8 read."""


Encoded = tuple[int, Iterator[bytes]]
"""An object type, and the encoding in small parts."""


@dataclass(frozen=True, slots=True)
class Codec(Generic[V]):
    """The stored forms of one value type."""

    encode: Callable[[V, Dialect], Encoded]
    commands: Callable[[bytes, V], Iterator[Command] | None]
    """The commands that create a key that does not exist. None stands for one RESTORE."""
    short_commands: Callable[[bytes, V], Iterator[Command] | None] | None = None
    """For the migration of a large value, if one of its `commands` would be large too."""
    parts_per_piece: int = 1000
    """How many parts of the encoding make one step of a snapshot."""


def codec_of(value: Value) -> Codec[Value]:
    return _CODECS.get(VALUE_TYPES[type(value)].name, _MODULE)


def _counted(kind: int, value: Sized, elements: Iterator[bytes]) -> Encoded:
    """Return the object type `kind`, and the number of elements followed by their encodings."""
    return kind, chain((encode_length(len(value)),), elements)


def _in_batches(name: bytes, key: bytes, argv: Iterator[bytes], per_element: int = 1) -> Iterator[Command]:
    """Split `argv` among short commands `name key ...`. Each element consists of `per_element` arguments."""
    while batch := tuple(islice(argv, ELEMENTS_PER_COMMAND * per_element)):
        yield from _within_size(name, key, batch, per_element)


def _within_size(name: bytes, key: bytes, batch: Sequence[bytes], per_element: int) -> list[Command]:
    """Return one command for the batch, or several if its elements are long."""
    if len(batch) == per_element or sum(map(len, batch)) <= BYTES_PER_COMMAND:
        return [(name, key, *batch)]
    middle = len(batch) // per_element // 2 * per_element  # between two elements
    halves = batch[:middle], batch[middle:]
    return [command for half in halves for command in _within_size(name, key, half, per_element)]


def _appends(key: bytes, value: StringValue) -> Iterator[Command]:
    """Yield APPENDs that build a string from short parts. An empty string takes one, to create its key."""
    for start in range(0, len(value) or 1, BYTES_PER_COMMAND):
        yield b"APPEND", key, bytes(memoryview(value)[start : start + BYTES_PER_COMMAND])


_STRING: Codec[StringValue] = Codec(
    encode=lambda value, dialect: (rdb.STRING, iter((dialect.string(value),))),
    commands=lambda key, value: iter([(b"SET", key, bytes(value))]),
    short_commands=_appends,
)
_LIST: Codec[ListValue] = Codec(
    encode=lambda value, dialect: _counted(rdb.LIST, value, _encode_each(dialect.string, value)),
    commands=lambda key, value: _in_batches(b"RPUSH", key, iter(value)),
)
_SET: Codec[SetValue] = Codec(
    encode=lambda value, dialect: _counted(rdb.SET, value, _encode_each(dialect.string, value)),
    commands=lambda key, value: _in_batches(b"SADD", key, iter(value)),
)


def _encode_sorted_set(value: SortedSet, dialect: Dialect) -> Encoded:
    """Encode the members in descending order, so that Redis inserts each at the head of its skip list."""
    string = dialect.string
    if IS_COMPILED:
        return _counted(rdb.SORTED_SET, value, encode_scored(string, value))
    elements = (string(member) + pack("<d", score) for score, member in reversed(value))
    return _counted(rdb.SORTED_SET, value, elements)


def _sorted_set_commands(key: bytes, value: SortedSet) -> Iterator[Command]:
    """Yield the ZADDs that create a sorted set."""
    for start in range(0, len(value), ELEMENTS_PER_COMMAND):
        ranks = range(start, min(start + ELEMENTS_PER_COMMAND, len(value)))
        batch = [b""] * (2 * len(ranks))
        batch[::2] = format_floats(value.scores_at(ranks))
        batch[1::2] = value.members(ranks)
        yield from _within_size(b"ZADD", key, batch, 2)


def _encode_array(value: ArrayValue, dialect: Dialect) -> Encoded:
    from shoal.node.persistence.rdb_arrays import encode_array

    return rdb.ARRAY, encode_array(value, dialect.string)


def _array_commands(key: bytes, value: ArrayValue) -> Iterator[Command]:
    """Yield the commands that create an array, and restore its cursor: where ARINSERT writes next."""
    pairs = ((b"%d" % index, text) for index, text in value.items())
    yield from _in_batches(b"ARMSET", key, chain.from_iterable(pairs), 2)
    if value.cursor:
        yield b"ARSEEK", key, b"%d" % value.cursor


def _encode_hash(value: HashValue, dialect: Dialect) -> Encoded:
    """Encode a hash: plainly, or if fields expire, in the form of Valkey or of Redis."""
    if not (isinstance(value, ExpiringHash) and value.expiries.at):
        return _counted(rdb.HASH, value, _encode_each(dialect.string, value.flattened()))
    fields = encode_expiring(dialect, value) if IS_COMPILED else _expiring_fields(dialect, value)
    if dialect.for_valkey:
        return _counted(rdb.VALKEY_EXPIRING_HASH - rdb.VALKEY_OFFSET, value, fields)
    earliest = value.expiries.next_ms() or 0
    # Redis's form begins with the earliest expiry, to which those of the fields are relative.
    return rdb.EXPIRING_HASH, chain((earliest.to_bytes(8, "little") + encode_length(len(value)),), fields)


def _expiring_fields(dialect: Dialect, value: ExpiringHash) -> Iterator[bytes]:
    """Encode each field with its value and its expiry.

    Valkey's expiry has eight bytes (-1: none). Redis's is 1 + its distance from the earliest (0: none).
    """
    string = dialect.string
    expiries = value.expiries.at
    earliest = value.expiries.next_ms() or 0
    for field, content in value.items():
        if dialect.for_valkey:
            at_ms = expiries.get(field, -1)
            yield string(field) + string(content) + at_ms.to_bytes(8, "little", signed=True)
        else:
            at_ms = expiries.get(field, earliest - 1)
            yield encode_length(at_ms - earliest + 1) + string(field) + string(content)


def _hash_commands(key: bytes, value: HashValue) -> Iterator[Command]:
    yield from _in_batches(b"HMSET", key, value.flattened(), 2)
    if isinstance(value, ExpiringHash):
        for field, at_ms in value.expiries.at.items():
            yield b"HPEXPIREAT", key, b"%d" % at_ms, b"FIELDS", b"1", field


def _encode_stream(value: Stream, dialect: Dialect) -> Encoded:
    """Encode a stream in the version of Redis 7.0, unless it has state that needs Redis 8.8."""
    if value.has_newer_state:  # no server that needs padding can read it
        return rdb.STREAM_5, encode_stream(value, dialect.string, kind=rdb.STREAM_5)
    return rdb.STREAM_2, encode_stream(value, dialect.string, pads_listpacks=dialect.pads_listpacks)


def _module_commands(key: bytes, value: ModuleValue) -> Iterator[Command] | None:
    """Return a module value's commands, or None for one RESTORE.

    The generator is advanced at once, so that it captures the value before a command can change it.
    """
    commands = value.commands(key)
    return None if commands is None else started(commands)


_MODULE: Codec[Any] = Codec(
    encode=lambda value, dialect: (rdb.MODULE, encode_saved(value, dialect.string)),
    commands=_module_commands,
    parts_per_piece=1,
)
"""The codec of all types that plug-ins add."""

_CODECS: dict[bytes, Codec[Any]] = {
    values.STRING.name: _STRING,
    values.LIST.name: _LIST,
    b"array": Codec(_encode_array, _array_commands),
    values.SET.name: _SET,
    values.SORTED_SET.name: Codec(_encode_sorted_set, _sorted_set_commands),
    values.HASH.name: Codec(_encode_hash, _hash_commands),
    values.STREAM.name: Codec(_encode_stream, lambda key, value: None, stream_commands, parts_per_piece=20),
}
