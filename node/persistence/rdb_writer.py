"""Writes RDB data, using the plain object types that every version loads.

There are two exceptions. Redis 8 and Valkey 9 each read only their own encoding of a hash with expiring
fields. And the listpacks of a stream have two forms (`structures/listpack.py`).

Source: RDB version 10 as written by Redis 7.0. An entry is an optional expiry, a type byte, the key and the
value. A length is 6 bits in one byte, 14 bits in two, or a marker and 32 or 64 bits, all big-endian.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain, islice
from struct import pack

from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo, StringBatch
from shoal.node.dataset.types.hashes import ExpiringHash, HashValue
from shoal.node.dataset.types.lists import ListValue
from shoal.node.dataset.types.sorted_sets import SortedSet
from shoal.node.dataset.types.streams import Stream
from shoal.node.dataset.types.values import SetValue, Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.lzf import CAN_COMPRESS
from shoal.node.persistence.rdb_primitives import (
    StringEncoder,
    encode_compressed,
    encode_length,
    encode_string,
)
from shoal.node.persistence.rdb_streams import encode_stream

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_batches import encode_batch
    from shoal.node.persistence.native.rdb_strings import encode_each as _encode_each
else:
    from shoal.node.persistence.rdb_batches import encode_batch

    _encode_each = map

_PIECE_ELEMENTS = 1000
_PIECE_NODES = 20


class RdbWriter:
    """Encodes keys as RDB data and buffers it until `take`.

    Call `header`, then `function` and `add` as needed, then `end`. Without `checksum`, the data ends in
    zeros, which readers treat as "not computed". That suits a transport with its own checks. `compress` uses
    LZF if it is available. `for_valkey` selects Valkey's encoding of expiring fields, and `pads_listpacks`
    the older form of listpacks.
    """

    def __init__(
        self,
        *,
        checksum: bool = True,
        compress: bool = False,
        for_valkey: bool = False,
        pads_listpacks: bool = False,
    ) -> None:
        self._pads_listpacks = pads_listpacks
        self._with_checksum = checksum
        self._for_valkey = for_valkey
        self._compress = compress and CAN_COMPRESS
        self._string: StringEncoder = encode_compressed if self._compress else encode_string
        self._checksum = 0
        self._parts: list[bytes] = []
        self._deferred: list[bytes] | None = None
        """Entries that must follow the key that is being written in pieces."""
        self._database = -1
        self._ready_bytes = self._deferred_bytes = 0

    @property
    def held_bytes(self) -> int:
        """The memory of the keys that have been added and not taken."""
        return self._ready_bytes + self._deferred_bytes

    def header(self, auxiliary: Mapping[bytes, bytes], version: int = rdb.RDB_VERSION) -> None:
        """Write the signature and auxiliary fields such as redis-ver, ctime or repl-offset."""
        self._parts.append(
            b"VALKEY%03d" % version if rdb.is_valkey_version(version) else b"REDIS%04d" % version
        )
        for name, value in auxiliary.items():
            self._parts += (_AUX, encode_string(name), encode_string(value))

    def function(self, code: bytes) -> None:
        """Write the source of one function library."""
        self._parts += (_FUNCTION, encode_string(code))

    def add_batch(self, database: int, strings: StringBatch) -> int:
        """Like `add` for each key, but faster."""
        entries = self._select(database) + encode_batch(strings, compress=self._compress)
        self._keep(entries)
        return max(len(entries), strings.size)

    def add(
        self,
        database: int,
        key: bytes,
        value: Value,
        expiry_ms: int | None,
        access: AccessInfo = NO_ACCESS_INFO,
    ) -> int:
        """Write a key and return its size in bytes. The value may change as soon as this returns.

        The size measures work, so a compressed string counts in full.
        """
        kind, body = encode_value(
            value, self._string, for_valkey=self._for_valkey, pads_listpacks=self._pads_listpacks
        )
        entry = self._head(database, key, kind, expiry_ms, access) + body
        self._keep(entry)
        return max(len(entry), len(value)) if type(value) is bytes else len(entry)

    def add_in_pieces(
        self,
        database: int,
        key: bytes,
        value: Value,
        expiry_ms: int | None,
        access: AccessInfo = NO_ACCESS_INFO,
    ) -> Iterator[int]:
        """Write a large container one piece per step, yielding each piece's size.

        The value must not change before the last step; keys added meanwhile come after it.
        """
        assert self._deferred is None, "one key at a time is written in pieces"
        kind, elements = _encoded_elements(
            value, self._string, for_valkey=self._for_valkey, pads_listpacks=self._pads_listpacks
        )
        elements_at_once = _PIECE_NODES if isinstance(value, Stream) else _PIECE_ELEMENTS
        head = self._head(database, key, kind, expiry_ms, access)
        self._parts.append(head)
        self._deferred = []
        yield len(head)
        while piece := b"".join(islice(elements, elements_at_once)):
            self._parts.append(piece)
            yield len(piece)
        self._parts += self._deferred
        self._deferred = None
        self._ready_bytes, self._deferred_bytes = self.held_bytes, 0

    def _keep(self, entries: bytes) -> None:
        if self._deferred is None:
            self._parts.append(entries)
            self._ready_bytes += len(entries) + PART_BYTES
        else:
            self._deferred.append(entries)
            self._deferred_bytes += len(entries) + PART_BYTES

    def _head(
        self, database: int, key: bytes, kind: bytes, expiry_ms: int | None, access: AccessInfo
    ) -> bytes:
        """Encode everything that precedes an entry's value."""
        head = kind + encode_string(key)
        if access.frequency is not None:
            head = _FREQUENCY + bytes((access.frequency,)) + head
        elif access.idle_seconds is not None:
            head = _IDLE + encode_length(access.idle_seconds) + head
        if expiry_ms is not None:
            head = _EXPIRY + expiry_ms.to_bytes(8, "little", signed=True) + head
        return self._select(database) + head

    def _select(self, database: int) -> bytes:
        if database == self._database:
            return b""
        self._database = database
        return _SELECT + encode_length(database)

    def end(self) -> None:
        """Write the EOF opcode and the checksum."""
        self._parts.append(_END)
        covered = self.take()
        self._parts = [covered, self._checksum.to_bytes(8, "little")]
        self._with_checksum = False

    def take(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self._parts)
        self._parts, self._ready_bytes = [], 0
        if self._with_checksum:
            self._checksum = crc64(data, self._checksum)
        return data

    def clear(self) -> None:
        """Drop all output that was not taken. The writer is of no use afterwards."""
        self._parts, self._deferred = [], None
        self._ready_bytes = self._deferred_bytes = 0


def lowest_version(keyspace: Keyspace, *, for_valkey: bool = False) -> int:
    """Return the lowest RDB version that can hold the dataset. Older readers reject it up front."""
    if not has_expiring_fields(keyspace):
        return rdb.RDB_VERSION
    return rdb.VALKEY_VERSION_OF_EXPIRING_FIELDS if for_valkey else rdb.RDB_VERSION_OF_EXPIRING_FIELDS


def has_expiring_fields(keyspace: Keyspace) -> bool:
    """Whether a field of any hash has a time to live."""
    for database in keyspace.databases:
        for key in database.expiring_hashes:  # may list keys that have changed since
            value = database.stored(key)
            if isinstance(value, ExpiringHash) and value.expiries.at:
                return True
    return False


def encode_value(
    value: Value,
    string: StringEncoder = encode_string,
    *,
    for_valkey: bool = False,
    pads_listpacks: bool = False,
) -> tuple[bytes, bytes]:
    """Return a value's type byte and RDB encoding."""
    if isinstance(value, bytes | bytearray):
        return _STRING, string(value)
    kind, elements = _encoded_elements(value, string, for_valkey=for_valkey, pads_listpacks=pads_listpacks)
    return kind, b"".join(elements)


def _encoded_elements(
    value: Value, string: StringEncoder, *, for_valkey: bool, pads_listpacks: bool
) -> tuple[bytes, Iterator[bytes]]:
    """Return a container's type byte and its encoding in small pieces.

    Sorted sets are written in descending order, so Redis inserts each member at the head of its skip list.
    """
    kind: bytes
    elements: Iterator[bytes]
    match value:
        case Stream():
            return _STREAM, encode_stream(value, string, pads_listpacks=pads_listpacks)
        case ListValue():
            kind, elements = _LIST, _encode_each(string, value)
        case SetValue():
            kind, elements = _SET, _encode_each(string, value)
        case ExpiringHash() if value.expiries.at and for_valkey:
            return _VALKEY_EXPIRING_HASH, _expiring_hash_for_valkey(value, string)
        case ExpiringHash() if value.expiries.at:
            return _EXPIRING_HASH, _expiring_hash(value, string)
        case HashValue():
            kind, elements = _HASH, _encode_each(string, value.flattened())
        case SortedSet():
            kind = _SORTED_SET
            elements = (string(member) + pack("<d", score) for score, member in reversed(value))
        case bytes() | bytearray():
            raise TypeError("a string has no elements")
    return kind, chain((encode_length(len(value)),), elements)


def _expiring_hash(value: ExpiringHash, string: StringEncoder) -> Iterator[bytes]:
    """Encode the earliest expiry, the size, then the fields with 1 + their relative expiry (0: none)."""
    at = value.expiries.at
    earliest = value.expiries.next_ms() or 0
    yield earliest.to_bytes(8, "little") + encode_length(len(value))
    for field, content in value.items():
        expiry = encode_length(at[field] - earliest + 1 if field in at else 0)
        yield expiry + string(field) + string(content)


def _expiring_hash_for_valkey(value: ExpiringHash, string: StringEncoder) -> Iterator[bytes]:
    """Encode the size, then each field, value and eight-byte expiry (-1: none)."""
    at = value.expiries.at
    yield encode_length(len(value))
    for field, content in value.items():
        yield string(field) + string(content) + at.get(field, -1).to_bytes(8, "little", signed=True)


_EXPIRING_HASH = bytes((rdb.EXPIRING_HASH,))
_VALKEY_EXPIRING_HASH = bytes((rdb.VALKEY_EXPIRING_HASH - rdb.VALKEY_OFFSET,))
_STRING, _LIST, _SET, _HASH, _SORTED_SET, _STREAM = (
    bytes((kind,)) for kind in (rdb.STRING, rdb.LIST, rdb.SET, rdb.HASH, rdb.SORTED_SET, rdb.STREAM_2)
)
_AUX, _FUNCTION, _EXPIRY, _IDLE, _FREQUENCY, _SELECT, _END = (
    bytes((opcode,))
    for opcode in (
        rdb.AUX,
        rdb.FUNCTION2,
        rdb.EXPIRY_MS,
        rdb.IDLE,
        rdb.FREQUENCY,
        rdb.SELECT_DATABASE,
        rdb.END,
    )
)
