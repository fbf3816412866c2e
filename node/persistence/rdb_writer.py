"""Writes RDB data: the header, the keys and the end. `codecs.py` encodes the values.

Source: RDB version 10 as written by Redis 7.0. An entry is an optional expiry, a type byte, the key and the
value. A length is 6 bits in one byte, 14 bits in two, or a marker and 32 or 64 bits, all big-endian.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache, partial
from itertools import islice

from shoal.node.dataset.copies import PART_BYTES
from shoal.node.dataset.expiry.newer_streams import has_newer_streams
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.newer_keys import NewerKeys
from shoal.node.dataset.storage.key_cursor import KeyCursor
from shoal.node.dataset.storage.records import NO_ACCESS_INFO, AccessInfo, StringBatch
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.module_values import ModuleData
from shoal.node.dataset.types.values import Value
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.codecs import Dialect, codec_of
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.module_encoding import AFTER_KEYS, BEFORE_KEYS, encode_own, encode_saved
from shoal.node.persistence.rdb_primitives import (
    StringEncoder,
    encode_compressed,
    encode_length,
    encode_string,
)

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_batches import encode_batch, encode_next, encode_small
else:
    from shoal.node.persistence.rdb_batches import encode_batch

_PAUSE_BYTES = 16 * 1024
"""The size that an empty piece reports. A module yields one after work without output."""


class RdbWriter:
    """Encodes keys as RDB data and buffers it until `take`.

    Call `header`, then `function`, `module_data` and `add` as needed, then `end`. Without `checksum`, the
    data ends in zeros, which readers treat as "not computed". That suits a transport with its own checks.
    `compress` uses LZF for strings. `for_valkey` selects Valkey's encoding of expiring fields, and
    `pads_listpacks` the older form of listpacks.
    """

    def __init__(
        self,
        *,
        checksum: bool = True,
        compress: bool = False,
        for_valkey: bool = False,
        pads_listpacks: bool = False,
    ) -> None:
        self._with_checksum = checksum
        self._compress = compress
        string = encode_compressed if compress else encode_string
        self._dialect = Dialect(string, for_valkey, pads_listpacks)
        self._after_keys: list[bytes] = []
        """The encoded module data that `end` writes after all keys."""
        self._checksum = 0
        self._parts: list[bytes] = []
        self._deferred: list[bytes] | None = None
        """Entries that must follow the key that is being written in pieces."""
        self._database = -1
        self._ready_bytes = 0
        """The memory of the whole keys in `_parts`."""
        self._deferred_bytes = 0
        """The same for `_deferred`."""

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

    def module_data(self, data: ModuleData) -> None:
        """Write a plug-in's data that belongs to no key."""
        when = AFTER_KEYS if data.follows_keys else BEFORE_KEYS
        parts = self._after_keys if data.follows_keys else self._parts
        encoded = encode_saved(data, self._dialect.string, first=(when,))
        if data.is_optional:  # Redis skips an unknown auxiliary field, but refuses an unknown module's data
            parts += (_AUX, encode_string(rdb.OPTIONAL_DATA), encode_string(b"".join(encoded)))
        else:
            parts += (_MODULE_AUX, *encoded)

    def own_data(self, database: int, data: ModuleData) -> None:
        """Write a plug-in's data that belongs to one database, and to no key.

        It goes into an auxiliary field. Redis must skip it, or it would index database 0.
        """
        when = AFTER_KEYS if data.follows_keys else BEFORE_KEYS
        encoded = b"".join(encode_own(data, self._dialect.string, database, when))
        self._parts += (_AUX, encode_string(rdb.OPTIONAL_DATA), encode_string(encoded))

    def add_batch(self, database: int, strings: StringBatch) -> int:
        """Like `add` for each key, but faster.

        Returns their size in bytes as a measure of work, so at least their size before compression.
        """
        entries = self._select(database) + encode_batch(strings, compress=self._compress)
        self._keep(entries)
        return max(len(entries), strings.size)

    def add_from(self, database: int, cursor: KeyCursor, budget: int, max_bytes: int) -> tuple[int, int]:
        """Write some of the cursor's next keys with compiled code. Returns their number and their size.

        It stops after about `budget` bytes, and before an object with more than `max_bytes` of memory. The
        pure implementation writes none here, and leaves them to the other `add` methods.
        """
        if not IS_COMPILED:
            return 0, 0
        entries, keys, size = encode_next(cursor, self._dialect, budget, max_bytes)
        if keys:
            self._keep(self._select(database) + entries)
        return keys, size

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
        kind, body = _encode_whole(value, self._dialect)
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
        codec = codec_of(value)
        kind, parts = codec.encode(value, self._dialect)
        head = partial(self._head, database, key, _TYPE_BYTES[kind], expiry_ms, access)
        return self._write_pieces(head, parts, codec.parts_per_piece)

    def _write_pieces(self, head: Callable[[], bytes], parts: Iterator[bytes], at_once: int) -> Iterator[int]:
        """Write the head, then `at_once` parts per step, and finally the keys that were added meanwhile."""
        assert self._deferred is None, "one key at a time is written in pieces"
        self._parts.append(head())
        self._deferred = []
        yield len(self._parts[-1])
        while batch := list(islice(parts, at_once)):
            self._parts.append(b"".join(batch))
            yield len(self._parts[-1]) or _PAUSE_BYTES
        self._parts += self._deferred
        self._deferred = None
        self._ready_bytes = self.held_bytes
        self._deferred_bytes = 0

    def _keep(self, entries: bytes) -> None:
        """Buffer whole entries. They are deferred while another key is being written in pieces."""
        if self._deferred is None:
            self._parts.append(entries)
            self._ready_bytes += len(entries) + PART_BYTES  # with the overhead of a `bytes` in a list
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
        """Return the opcode that selects `database`, or nothing if it is selected already."""
        if database == self._database:
            return b""
        self._database = database
        return _SELECT + encode_length(database)

    def end(self) -> None:
        """Write the EOF opcode and the checksum."""
        self._parts += (*self._after_keys, _END)
        covered = self.take()  # this completes the checksum
        self._parts = [covered, self._checksum.to_bytes(8, "little")]
        # The caller has yet to take these bytes, which must not be summed again.
        self._with_checksum = False

    def take(self) -> bytes:
        """Return and clear the buffered output."""
        data = b"".join(self._parts)
        self._parts = []
        self._ready_bytes = 0
        if self._with_checksum:
            self._checksum = crc64(data, self._checksum)
        return data

    def clear(self) -> None:
        """Drop all output that was not taken. The writer is of no use afterwards."""
        self._parts = []
        self._deferred = None
        self._ready_bytes = self._deferred_bytes = 0


def lowest_version(keyspace: Keyspace, *, for_valkey: bool = False) -> int:
    """Return the lowest RDB version that can hold the dataset. Older readers reject it up front."""
    if needs_redis_8_8(keyspace):
        return rdb.RDB_VERSION_OF_REDIS_8_8
    if not has_expiring_fields(keyspace):
        return rdb.RDB_VERSION
    return rdb.VALKEY_VERSION_OF_EXPIRING_FIELDS if for_valkey else rdb.RDB_VERSION_OF_EXPIRING_FIELDS


def needs_redis_8_8(keyspace: Keyspace) -> bool:
    """Whether any value can be stored only in the format of Redis 8.8."""
    return _has_newer_types(keyspace) or any(map(has_newer_streams, keyspace.databases))


def _has_newer_types(keyspace: Keyspace) -> bool:
    """Whether any value has a type that came with Redis 8.8."""
    # A `NewerKeys` index lists the keys of one such type, so no scan is needed.
    indexes = (index for database in keyspace.databases for index in database.indexes.by_factory.values())
    return any(isinstance(index, NewerKeys) and index.has_keys for index in indexes)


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
    return _encode_whole(value, _dialect(string, for_valkey, pads_listpacks))


_dialect = lru_cache(8)(Dialect)
"""Creating one takes longer than encoding a small value."""


def _encode_whole(value: Value, dialect: Dialect) -> tuple[bytes, bytes]:
    """Return a value's type byte and encoding, by the fastest way that its type has."""
    if type(value) is bytes:
        return _STRING, dialect.string(value)
    if IS_COMPILED and (encoded := encode_small(value, dialect)) is not None:
        return encoded
    kind, parts = codec_of(value).encode(value, dialect)
    return _TYPE_BYTES[kind], b"".join(parts)


_TYPE_BYTES = [bytes((kind,)) for kind in range(256)]
_STRING = _TYPE_BYTES[rdb.STRING]
_MODULE_AUX = _TYPE_BYTES[rdb.MODULE_AUX]
_AUX = _TYPE_BYTES[rdb.AUX]
_FUNCTION = _TYPE_BYTES[rdb.FUNCTION2]
_EXPIRY = _TYPE_BYTES[rdb.EXPIRY_MS]
_IDLE = _TYPE_BYTES[rdb.IDLE]
_FREQUENCY = _TYPE_BYTES[rdb.FREQUENCY]
_SELECT = _TYPE_BYTES[rdb.SELECT_DATABASE]
_END = _TYPE_BYTES[rdb.END]
