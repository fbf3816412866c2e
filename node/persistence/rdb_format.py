"""The constants of the RDB format: versions, opcodes and object types.

A file starts with `REDIS` and a four-digit version, or `VALKEY` and three digits. Items follow until EOF. An
item is an opcode with its operands, or an object type with a key and a value. Redis and Valkey agree on all
numbers up to RDB version 11, and differ after that.

Source: files written by Redis 7.0 to 8.2 and Valkey 8.1 and 9.1, and `rdb.h` of later versions.
"""

from __future__ import annotations

RDB_VERSION = 10
"""Shoal writes Redis 7.0's version, which every later Redis and Valkey loads."""

RDB_VERSION_OF_EXPIRING_FIELDS = 12
"""Redis 8.0's version, written only if hash fields expire. Older versions cannot store that."""

VALKEY_VERSION_OF_EXPIRING_FIELDS = 80
"""The equivalent for Valkey 9.0 and later."""

RDB_VERSION_OF_REDIS_8_8 = 14
"""Written only if a value needs it, as an array does. Valkey has no equivalent."""

COMPRESSED_SIGNATURE = b"VCS"
"""The start of a snapshot that Valkey 9.2 has compressed as a whole."""
SIGNATURES = (b"REDIS", b"VALKEY", COMPRESSED_SIGNATURE)

CHECKSUM_SINCE_VERSION = 5


_NEWEST_REDIS_VERSION = 17
_VALKEY_VERSIONS = range(80, 82)
_FIRST_DIFFERENT_TYPE = 22


def readable_version(version: int) -> bool:
    """Whether the version is supported: up to Redis 8.12 and Valkey 9.2, except for unsupported types."""
    return 1 <= version <= _NEWEST_REDIS_VERSION or version in _VALKEY_VERSIONS


def is_newer_version(version: int) -> bool:
    """Whether this version may have types and opcodes that Shoal lacks. In an older one, they mean damage."""
    return version > RDB_VERSION_OF_REDIS_8_8 and version != VALKEY_VERSION_OF_EXPIRING_FIELDS


def is_valkey_version(version: int) -> bool:
    """Whether this version uses Valkey's numbering of types and opcodes."""
    return version >= _VALKEY_VERSIONS.start


def object_type(number: int, version: int) -> int:
    """Map a type byte to a constant of this module. Valkey's own types are above 255."""
    return (
        VALKEY_OFFSET + number if is_valkey_version(version) and number >= _FIRST_DIFFERENT_TYPE else number
    )


VALKEY_OFFSET = 256
"""Added to Valkey's types and opcodes where Redis uses the same number differently."""

# Opcodes share a byte with object types, and use its highest values.
KEY_NOT_EVICTED = 241
HASH_TEMPLATE = 242
KEY_METADATA = 243
VALKEY_UPDATE = VALKEY_OFFSET + 242
VALKEY_SLOT_IMPORT = VALKEY_OFFSET + 243
SLOT_INFO = 244
FUNCTION2 = 245
MODULE_AUX = 247
IDLE = 248
FREQUENCY = 249
AUX = 250
RESIZE_DATABASE = 251
EXPIRY_MS = 252
EXPIRY_SECONDS = 253
SELECT_DATABASE = 254
END = 255

OPTIONAL_DATA = b"shoal-module-data"
"""An auxiliary field whose value is what would follow MODULE_AUX."""

STRING = 0
LIST = 1
SET = 2
SORTED_SET_TEXT = 3
HASH = 4
SORTED_SET = 5
MODULE = 7
HASH_ZIPMAP = 9
LIST_ZIPLIST = 10
SET_INTSET = 11
SORTED_SET_ZIPLIST = 12
HASH_ZIPLIST = 13
LIST_QUICKLIST = 14
STREAM = 15
HASH_LISTPACK = 16
SORTED_SET_LISTPACK = 17
LIST_QUICKLIST_2 = 18
STREAM_2 = 19
SET_LISTPACK = 20
STREAM_3 = 21
EARLY_EXPIRING_HASH = 22
EARLY_EXPIRING_HASH_LISTPACK = 23
"""The encodings of hashes with expiring fields in release candidates of Redis 7.4."""
EXPIRING_HASH = 24
EXPIRING_HASH_LISTPACK = 25
STREAM_4 = 26
STREAM_5 = 27
ARRAY = 28
VALKEY_EXPIRING_HASH = VALKEY_OFFSET + 22

UNSUPPORTED_TYPES = {
    6: "a module's value",
    29: "a hash made from a template (Redis 8.10)",
    30: "a hash made from a template (Redis 8.10)",
    31: "a hash made from a template (Redis 8.10)",
    32: "a hash made from a template (Redis 8.10)",
    33: "a compressed bitmap (Redis 8.12)",
    34: "a set whose members expire (Redis 8.12)",
    35: "a set whose members expire (Redis 8.12)",
    VALKEY_OFFSET + 23: "a path hash (Valkey 9.2)",
}

UNSUPPORTED_OPCODES = {
    HASH_TEMPLATE: "templates of hashes (Redis 8.10), which are not supported",
    VALKEY_UPDATE: "commands that changed the data during the save (Valkey 9.2), which are not supported: "
    "let that server save once more, by SAVE",
}
"""For error messages: the meaning of each opcode, and a workaround if there is one."""

PLAIN_NODE = 1
PACKED_NODE = 2
"""The two kinds of node in a list of type LIST_QUICKLIST_2."""
