"""Encodes RDB lengths and strings, which `rdb_source.py` decodes, and the footer of a DUMP payload."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

from shoal.node.persistence.crc64 import crc64
from shoal.node.persistence.lzf import MIN_COMPRESSED_BYTES, compress
from shoal.node.persistence.rdb_format import RDB_VERSION

StringEncoder: TypeAlias = Callable[[bytes | bytearray], bytes]
"""`encode_string` or `encode_compressed`."""

MIN_SAVED_BYTES = 4
_COMPRESSED = b"\xc3"
_ONE_BYTE = [bytes((size,)) for size in range(64)]


def encode_string(text: bytes | bytearray) -> bytes:
    """Encode a string with a length prefix."""
    size = len(text)
    return (_ONE_BYTE[size] if size < 64 else encode_length(size)) + text


def encode_compressed(text: bytes | bytearray) -> bytes:
    """Encode a string, compressed if that saves at least four bytes."""
    size = len(text)
    if size >= MIN_COMPRESSED_BYTES:
        packed = compress(text, size - MIN_SAVED_BYTES)
        if packed is not None:
            return compressed_head(len(packed), size) + packed
    return encode_string(text)


def compressed_head(compressed_size: int, size: int) -> bytes:
    """Encode what precedes the bytes of a compressed string."""
    return _COMPRESSED + encode_length(compressed_size) + encode_length(size)


def encode_length(number: int) -> bytes:
    """Encode an unsigned number: 6 bits in one byte, 14 bits in two, or a marker and 32 or 64 bits."""
    if number < 1 << 6:
        return _ONE_BYTE[number]
    if number < 1 << 14:
        return (number | 1 << 14).to_bytes(2, "big")
    if number < 1 << 32:
        return b"\x80" + number.to_bytes(4, "big")
    return b"\x81" + number.to_bytes(8, "big")


def seal(body: bytes, version: int = RDB_VERSION) -> bytes:
    """Append the footer of a DUMP payload."""
    return body + footer(crc64(body), version)


def seal_parts(parts: Sequence[bytes], version: int = RDB_VERSION) -> bytes:
    """`seal` for a body in parts, which it copies only once."""
    checksum = 0
    for part in parts:
        checksum = crc64(part, checksum)
    return b"".join([*parts, footer(checksum, version)])


def footer(checksum: int, version: int = RDB_VERSION) -> bytes:
    """The end of a DUMP payload whose body has this checksum."""
    encoded = version.to_bytes(2, "little")
    return encoded + crc64(encoded, checksum).to_bytes(8, "little")
