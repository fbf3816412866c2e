"""The payload of DUMP and RESTORE: object type, RDB encoding, version, checksum.

Source: Redis's DUMP. The footer is a two-byte RDB version and a CRC-64 of everything before it, both
little-endian. A checksum of 0 means that there is none: Redis sends such payloads in an atomic migration.
"""

from __future__ import annotations

from collections.abc import Generator
from io import BytesIO
from itertools import chain, islice
from struct import Struct

from shoal.node.dataset.snapshot import LARGE_VALUE_ELEMENTS
from shoal.node.dataset.types.hashes import ExpiringHash
from shoal.node.dataset.types.module_values import ModuleValue
from shoal.node.dataset.types.values import Value, copy_value, effort_of, is_empty, type_of
from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence import rdb_format as rdb
from shoal.node.persistence.codecs import Dialect, codec_of
from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.errors import NeedMore, RdbError
from shoal.node.persistence.module_encoding import encode_saved
from shoal.node.persistence.rdb_primitives import encode_string, footer
from shoal.node.persistence.rdb_primitives import seal as seal
from shoal.node.persistence.rdb_source import RdbSource
from shoal.node.persistence.rdb_values import ValueReader
from shoal.node.persistence.rdb_writer import encode_value
from shoal.node.resp.replies import CommandError

if IS_COMPILED:
    from shoal.node.persistence.native.rdb_decoding import decode_value

WRONG_CHECKSUM = "ERR DUMP payload version or checksum are wrong"
BAD_FORMAT = "ERR Bad data format"
BUSY_KEY = "BUSYKEY Target key name already exists."
INVALID_TTL = "ERR Invalid TTL value, must be >= 0"
TOO_LARGE = "ERR the payload would be larger than 512 MB and proto-max-bulk-len"
NO_MEMORY = "OOM the system has no memory for this value"
MAX_BYTES = 512 << 20
_FOOTER = Struct("<HQ")
_FOOTER_BYTES = _FOOTER.size
_NO_CHECKSUM = bytes(8)
_STEP_BYTES = 8 << 10
"""The input of one step of `read_in_steps`, unless a single item needs more."""
_LARGE_BYTES = 64 << 10


def dump(value: Value, *, for_valkey: bool = False, pads_listpacks: bool = False) -> bytes:
    """Serialize a value for Redis 7.0 and later, Valkey and Shoal.

    A hash with expiring fields needs Redis 8, or with `for_valkey`, Valkey 9. Shoal reads both formats.
    `pads_listpacks` selects the form of a stream that Redis up to 8.2 and Valkey 8 read.
    """
    kind, body = encode_value(value, for_valkey=for_valkey, pads_listpacks=pads_listpacks)
    return seal(kind + body, version_for(value, for_valkey=for_valkey))


def version_for(value: Value, *, for_valkey: bool = False) -> int:
    """The lowest RDB version that can hold the value."""
    if type_of(value).needs_redis_8_8(value):
        return rdb.RDB_VERSION_OF_REDIS_8_8
    if not has_deadlines(value):
        return rdb.RDB_VERSION
    return rdb.VALKEY_VERSION_OF_EXPIRING_FIELDS if for_valkey else rdb.RDB_VERSION_OF_EXPIRING_FIELDS


def dumps_in_steps(value: Value) -> bool:
    """Whether the value is for `dump_in_steps`: it is a module's, or is large and needs Redis 8.8.

    Python code may take long to encode these, and their encoding is the same for every reader.
    """
    if isinstance(value, ModuleValue):
        return True
    return type_of(value).needs_redis_8_8(value) and effort_of(value) > LARGE_VALUE_ELEMENTS


def dump_in_steps(value: Value, max_bulk_bytes: int) -> Generator[None, None, bytes]:
    """Like `dump`, for a value that may have gigabytes. Raises CommandError if RESTORE could not take it.

    Each `yield` lets the server run other commands. A module's value pauses only if it is large, and declares
    that it may change while it is saved.
    """
    payload = BytesIO()  # it gives its contents away without a copy
    checksum = 0
    version = version_for(value)
    if isinstance(value, ModuleValue):
        may_pause = value.saves_while_changing and value.effort() > LARGE_VALUE_ELEMENTS
        kind = rdb.MODULE
        pieces = encode_saved(value, encode_string)
    else:
        may_pause = True  # we encode a copy, so writes during a pause do not matter
        codec = codec_of(value)
        kind, parts = codec.encode(copy_value(value), Dialect())
        pieces = iter(lambda: b"".join(islice(parts, codec.parts_per_piece)), b"")
    for piece in chain([bytes((kind,))], pieces):
        payload.write(piece)
        checksum = crc64(piece, checksum)
        if payload.tell() + _FOOTER_BYTES > max(max_bulk_bytes, MAX_BYTES):
            raise CommandError(TOO_LARGE)
        if may_pause:
            yield
    payload.write(footer(checksum, version))
    return payload.getvalue()


def has_deadlines(value: Value) -> bool:
    """Whether `value` is a hash with an expiring field."""
    return isinstance(value, ExpiringHash) and bool(value.expiries.at)


def checked(payload: bytes, *, trusted: bool = False) -> bytes:
    """Verify and strip the footer, or raise CommandError. `trusted` skips the checksum."""
    if len(payload) < _FOOTER_BYTES:
        raise CommandError(WRONG_CHECKSUM)
    version, checksum = _FOOTER.unpack_from(payload, -_FOOTER_BYTES)
    if not rdb.readable_version(version):
        raise CommandError(WRONG_CHECKSUM)
    if checksum and not trusted and checksum != crc64(payload[:-8]):
        raise CommandError(WRONG_CHECKSUM)
    return payload[:-_FOOTER_BYTES]


def with_checksum(payload: bytes) -> bytes:
    """Return a valid payload itself, or a copy with a checksum if it has none.

    Valkey and Redis 7.0 need one. As replicas, they would skip the write.
    """
    if not payload.endswith(_NO_CHECKSUM):
        return payload
    version, _ = _FOOTER.unpack_from(payload, -_FOOTER_BYTES)
    return seal(payload[:-_FOOTER_BYTES], version)


def restore(payload: bytes, *, trusted: bool = False) -> Value:
    """Deserialize a payload. Raises RESTORE's CommandError if it is corrupt or unsupported."""
    return read_value(checked(payload, trusted=trusted), _FOOTER.unpack_from(payload, -_FOOTER_BYTES)[0])


def read_value(body: bytes, version: int = rdb.RDB_VERSION) -> Value:
    """Decode exactly one type byte and value, or raise CommandError."""
    if IS_COMPILED and (decoded := decode_value(body)) is not None:
        return decoded
    source = RdbSource(body)
    try:
        value = ValueReader(rdb.object_type(source.byte(), version)).read(source)
    except NeedMore:
        raise CommandError(BAD_FORMAT) from RdbError("the value is cut short")
    except RdbError as error:
        raise CommandError(BAD_FORMAT) from error
    if is_empty(value) or source.position != len(source.data):
        raise CommandError(BAD_FORMAT)
    return value


def takes_long(body: bytes) -> bool:
    """Whether to decode a payload or its body in steps: it is a large value of a module or of Redis 8.8."""
    return len(body) > _LARGE_BYTES and body[0] in (rdb.MODULE, rdb.ARRAY, rdb.STREAM_5)


def read_in_steps(body: bytes) -> Generator[None, None, Value]:
    """Like `read_value`, in steps, for a body that `takes_long`.

    The reader gets the body in parts, as from a file, and each part is one step.
    """
    reader = ValueReader(body[0])
    start = 1  # after the type byte
    needed = 0
    while True:
        source = RdbSource(body[start : start + max(needed, _STEP_BYTES)])
        try:
            value = reader.read(source)
            break
        except NeedMore as more:
            if start + more.size > len(body):
                raise CommandError(BAD_FORMAT) from RdbError("the value is cut short")
            start += source.position
            needed = more.size - source.position
        except RdbError as error:
            raise CommandError(BAD_FORMAT) from error
        yield
    if start + source.position != len(body):
        raise CommandError(BAD_FORMAT)
    return value
