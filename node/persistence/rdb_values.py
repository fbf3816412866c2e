"""Decodes one RDB value incrementally.

The reader keeps every complete element, so it never parses input twice. It does not trust counts: memory
grows with the bytes received, not with the announced size.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import isnan
from struct import unpack
from typing import Protocol

from shoal.node.dataset.algorithms.numbers import INT64_MAX, parse_float, parse_integer
from shoal.node.dataset.types.hashes import HashValue, hash_of
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.module_values import VALUE_CLASSES, ModuleValue, import_type
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.values import SetValue, Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.errors import DuplicateElementError, NeedMore, RdbError, UnknownModuleError
from shoal.node.persistence.module_encoding import SavedReader, decode_id
from shoal.node.persistence.rdb_encodings import intset, listpack, ziplist, zipmap
from shoal.node.persistence.rdb_source import RdbSource
from shoal.node.persistence.rdb_streams import StreamReader

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_decoding import read_elements, read_expiring_hash


class _Reader(Protocol):
    def read(self, source: RdbSource) -> Value: ...


class ValueReader:
    """Reads one value of the given object type. Raises RdbError if the type is unsupported."""

    __slots__ = ("_earliest", "_items", "_kind", "_reader", "_remaining")

    def __init__(self, kind: int) -> None:
        if kind in rdb.UNSUPPORTED_TYPES:
            raise RdbError(f"it holds {rdb.UNSUPPORTED_TYPES[kind]}, which is not supported")
        if kind not in _READABLE:
            raise RdbError(f"it is of an unknown object type {kind % rdb.VALKEY_OFFSET}")
        self._kind = kind
        self._remaining = -1
        """The number of elements that are yet to be read, or -1 before the count has been read."""
        self._earliest: int | None = None
        """The earliest field expiry of a hash, once it has been read."""
        self._items: list[bytes] = []
        """The strings of all elements that have been read."""
        self._reader: _Reader | None = StreamReader(kind) if kind in _STREAMS else None
        """The reader that does all the work for a stream, an array or a module's value."""
        if kind == rdb.ARRAY:
            from shoal.node.persistence.rdb_arrays import ArrayReader

            self._reader = ArrayReader()

    def read(self, source: RdbSource) -> Value:
        """Return the value. After NeedMore, call again with the input from the current position.

        Corrupt input may yield an empty container, which the caller must reject.
        """
        kind = self._kind
        if kind == rdb.MODULE and self._reader is None:
            self._reader = _module_reader(source)
        if self._reader is not None:
            return self._reader.read(source)
        if kind == rdb.STRING:
            return source.string()
        if kind in _BLOBS:
            return _read_blob(kind, source.string())
        if kind in _BEGINNING_WITH_EARLIEST and self._earliest is None:
            self._earliest = int.from_bytes(source.take(8), "little")
            if (
                IS_COMPILED
                and kind == rdb.EXPIRING_HASH
                and (whole := read_expiring_hash(source, self._earliest))
            ):
                return whole
        if kind in _EXPIRING_LISTPACKS:
            return _expiring_hash(_absolute_expiries(listpack(source.string())))
        if self._remaining < 0:
            # The field and the value of a plain hash are read as two elements.
            self._remaining = source.length() * (2 if kind == rdb.HASH else 1)
        read_element = _ELEMENTS[kind]
        items = self._items
        while self._remaining:
            if IS_COMPILED and read_element in (_string, _member_and_score):
                # The fast path leaves at least one element for the lines below.
                self._remaining -= read_elements(source, items, self._remaining - 1, kind == rdb.SORTED_SET)
            before = source.position
            try:
                read_element(source, items)
            except NeedMore:
                source.position = before
                raise
            self._remaining -= 1
        if kind in _EXPIRY_FIRST:
            return _expiring_hash(_relative_expiries(items, self._earliest))
        if kind == rdb.VALKEY_EXPIRING_HASH:
            return _expiring_hash(_absolute_expiries(items))
        return _BUILDERS[kind](items)


def load_type(name: str) -> None:
    """Import the built-in module that declares this type, if any. A failure only refuses the data."""
    try:
        import_type(name)
    except ImportError as error:
        raise RdbError(f"cannot load the code of the type {name}: {error}") from None


def _module_reader(source: RdbSource) -> SavedReader[ModuleValue]:
    """Read a module value's id, and return the reader for its type. Raises UnknownModuleError."""
    name, version = decode_id(source.length())
    if name not in VALUE_CLASSES:
        load_type(name)
    if name not in VALUE_CLASSES:
        raise UnknownModuleError(name)
    return SavedReader(VALUE_CLASSES[name], version)


def _read_blob(kind: int, blob: bytes) -> Value:
    """Decode a compact encoding. Errors use the phrases that people search logs for."""
    name, decode, build = _BLOBS[kind]
    try:
        elements = decode(blob)
    except RdbError as error:
        raise RdbError(f"{name} integrity check failed: {error}") from None
    try:
        return build(elements)
    except DuplicateElementError as error:
        raise RdbError(f"{name} with dup elements: {error}") from None


# --- elements ------------------------------------------------------------------------------------------


def _string(source: RdbSource, items: list[bytes]) -> None:
    items.append(source.string())


def _member_and_score(source: RdbSource, items: list[bytes]) -> None:
    member = source.string()
    items += (member, source.take(8))


def _member_and_text_score(source: RdbSource, items: list[bytes]) -> None:
    """Append a member and its score, which early RDB versions store as text after a length byte."""
    member = source.string()
    size = source.byte()
    items += (member, _NOT_FINITE[size] if size in _NOT_FINITE else source.take(size))


def _ziplist_node(source: RdbSource, items: list[bytes]) -> None:
    items += ziplist(source.string())


def _listpack_node(source: RdbSource, items: list[bytes]) -> None:
    """Append the elements of one quicklist node, which is a single large element or a listpack."""
    container = source.length()
    if container == rdb.PLAIN_NODE:
        element = source.string()
        if not element:
            raise RdbError("a list node of one large element holds none")
        items.append(element)
    elif container == rdb.PACKED_NODE:
        items += listpack(source.string())
    else:
        raise RdbError(f"unknown kind of list node {container}")


# --- values from their elements --------------------------------------------------------------------------


def _list(items: list[bytes]) -> ListValue:
    return ListValue(items)


def _set(items: list[bytes]) -> SetValue:
    value = SetValue.of(items)
    if len(value) != len(items):
        raise DuplicateElementError("a set holds a member twice")
    return value


def _hash(items: list[bytes]) -> HashValue:
    """Build from alternating fields and values."""
    if len(items) % 2:
        raise RdbError("a hash's last field has no value")
    value = hash_of(items)
    if len(value) * 2 != len(items):
        raise DuplicateElementError("a hash holds a field twice")
    return value


Expiring = list[tuple[bytes, bytes, int]]
"""Field, value and expiry (0 for none)."""


def _absolute_expiries(items: list[bytes]) -> Expiring:
    """Decode triples of field, value and expiry."""
    if len(items) % 3:
        raise RdbError("a hash's last field has no value or no deadline")
    triples = zip(items[::3], items[1::3], items[2::3], strict=True)
    return [(field, content, _checked_expiry(parse_integer(digits))) for field, content, digits in triples]


def _relative_expiries(items: list[bytes], earliest: int | None) -> Expiring:
    """Decode triples of expiry, field and value.

    An expiry is stored as 1 + its distance from `earliest`, or 0 for none. Without `earliest`, it is
    absolute.
    """
    base = 0 if earliest is None else earliest - 1
    triples = zip(items[::3], items[1::3], items[2::3], strict=True)
    return [
        (field, content, _checked_expiry(int(delta) + base if delta != b"0" else 0))
        for delta, field, content in triples
    ]


def _checked_expiry(number: int | None) -> int:
    if number is None or not 0 <= number <= INT64_MAX:
        raise RdbError("a field's deadline is no moment")
    return number


def _expiring_hash(triples: Expiring) -> HashValue:
    value = _hash([item for field, content, _ in triples for item in (field, content)])
    for field, _, at_ms in triples:
        if at_ms:
            value.expiring().expiries.set(field, at_ms)
    return value


def _expiry_field_and_value(source: RdbSource, items: list[bytes]) -> None:
    """Read Redis's encoding of a field. `_relative_expiries` decodes the expiry."""
    items += (b"%d" % source.length(), source.string(), source.string())


def _field_value_and_expiry(source: RdbSource, items: list[bytes]) -> None:
    """Read Valkey's encoding, where -1 means no expiry."""
    field = source.string()
    content = source.string()
    at_ms = int.from_bytes(source.take(8), "little", signed=True)
    items += (field, content, b"%d" % (0 if at_ms == _NO_EXPIRY else at_ms))


def _sorted_set(items: list[bytes]) -> SortedSet:
    """Build from alternating members and eight-byte scores."""
    scores: tuple[float, ...] = unpack(f"<{len(items) // 2}d", b"".join(items[1::2]))
    if any(map(isnan, scores)):
        raise RdbError("a score is not a number")
    return _scored(items[::2], scores)


def _sorted_set_in_text(items: list[bytes]) -> SortedSet:
    """Build from alternating members and decimal scores."""
    scores = []
    for text in items[1::2]:
        number = parse_float(text)
        if number is None:
            raise RdbError(f"the score {text[:40]!r} is no number")
        scores.append(number)
    return _scored(items[::2], scores)


def _scored(members: list[bytes], scores: Sequence[float]) -> SortedSet:
    """Build a sorted set from parallel lists. Raises RdbError for a missing score or a duplicate member."""
    if len(members) != len(scores):
        raise RdbError("a sorted set's last member has no score")
    value = SortedSet.restored(members, scores)
    if len(value) != len(members):
        raise DuplicateElementError("a sorted set holds a member twice")
    return value


_NOT_FINITE = {253: b"nan", 254: b"inf", 255: b"-inf"}
"""The special values of a text score's length byte."""

_ELEMENTS: dict[int, Callable[[RdbSource, list[bytes]], None]] = {
    rdb.LIST: _string,
    rdb.SET: _string,
    rdb.HASH: _string,
    rdb.EARLY_EXPIRING_HASH: _expiry_field_and_value,
    rdb.EXPIRING_HASH: _expiry_field_and_value,
    rdb.VALKEY_EXPIRING_HASH: _field_value_and_expiry,
    rdb.SORTED_SET: _member_and_score,
    rdb.SORTED_SET_TEXT: _member_and_text_score,
    rdb.LIST_QUICKLIST: _ziplist_node,
    rdb.LIST_QUICKLIST_2: _listpack_node,
}
"""For each object type that has a count: a function that reads one element, and appends its strings."""
_BUILDERS: dict[int, Callable[[list[bytes]], Value]] = {
    rdb.LIST: _list,
    rdb.SET: _set,
    rdb.HASH: _hash,
    rdb.SORTED_SET: _sorted_set,
    rdb.SORTED_SET_TEXT: _sorted_set_in_text,
    rdb.LIST_QUICKLIST: _list,
    rdb.LIST_QUICKLIST_2: _list,
}
"""For each object type: a function that builds the value from those strings."""
_BLOBS: dict[int, tuple[str, Callable[[bytes], list[bytes]], Callable[[list[bytes]], Value]]] = {
    rdb.HASH_ZIPMAP: ("Zipmap", zipmap, _hash),
    rdb.LIST_ZIPLIST: ("List ziplist", ziplist, _list),
    rdb.SET_INTSET: ("Intset", intset, _set),
    rdb.SORTED_SET_ZIPLIST: ("Zset ziplist", ziplist, _sorted_set_in_text),
    rdb.HASH_ZIPLIST: ("Hash ziplist", ziplist, _hash),
    rdb.HASH_LISTPACK: ("Hash listpack", listpack, _hash),
    rdb.SORTED_SET_LISTPACK: ("Zset listpack", listpack, _sorted_set_in_text),
    rdb.SET_LISTPACK: ("Set listpack", listpack, _set),
}
"""For each object type: its name in errors, its decoder and its builder."""

_NO_EXPIRY = -1
_STREAMS = (rdb.STREAM, rdb.STREAM_2, rdb.STREAM_3, rdb.STREAM_4, rdb.STREAM_5)
_BEGINNING_WITH_EARLIEST = (rdb.EXPIRING_HASH, rdb.EXPIRING_HASH_LISTPACK)
_EXPIRY_FIRST = (rdb.EARLY_EXPIRING_HASH, rdb.EXPIRING_HASH)
_EXPIRING_LISTPACKS = (rdb.EARLY_EXPIRING_HASH_LISTPACK, rdb.EXPIRING_HASH_LISTPACK)
_READABLE = {rdb.STRING, rdb.MODULE, rdb.ARRAY, *_ELEMENTS, *_BLOBS, *_STREAMS, *_EXPIRING_LISTPACKS}
