"""LZF, the compression of strings in RDB data.

Decompression always works, and uses liblzf if it is installed (`pip install python-lzf`). Compression
requires liblzf: in pure Python it takes 100 ns per byte, fifty times the cost of writing the byte.

A compressed string is a sequence of instructions, selected by the top three bits of their first byte:

- 0: a literal. The low five bits plus 1 give its length.
- 1 to 7: a back reference. These bits plus 2 give its length; after 7, the next byte is added. The low five
  bits and the following byte give the distance minus 1. The copy may overlap its own output.

Source: the format of LibLZF.
"""

from __future__ import annotations

from contextlib import suppress
from types import ModuleType

from shoal.node.persistence.errors import RdbError

try:
    import lzf
except ImportError:
    lzf = None

liblzf: ModuleType | None = lzf
CAN_COMPRESS = liblzf is not None
_MAX_EXPANSION = 88
"""A three-byte back reference expands to at most 264 bytes."""


def compress(data: bytes, max_size: int) -> bytes | None:
    """Compress to at most `max_size` bytes, or return None."""
    return None if liblzf is None else liblzf.compress(data, max_size)


def decompress(data: bytes, size: int) -> bytes:
    """Decompress to exactly `size` bytes, or raise RdbError.

    If liblzf fails, the Python decoder finds the reason. liblzf allocates `size` bytes up front, so it is
    never given an impossible size.
    """
    if liblzf is not None and size <= _MAX_EXPANSION * len(data):
        with suppress(ValueError):
            result: bytes | None = liblzf.decompress(data, size)
            if result is not None and len(result) == size:
                return result
    return decompress_in_python(data, size)


def decompress_in_python(data: bytes, size: int) -> bytes:
    out = bytearray()
    position, end = 0, len(data)
    try:
        while position < end:
            control = data[position]
            position += 1
            if control < 32:
                literal = data[position : position + control + 1]
                if len(literal) != control + 1:
                    raise RdbError("compressed string ends inside a literal")
                out += literal
                position += control + 1
                continue
            length = control >> 5
            if length == 7:
                length += data[position]
                position += 1
            distance = ((control & 31) << 8) + data[position] + 1
            position += 1
            _copy_back(out, distance, length + 2, size)
    except IndexError:
        raise RdbError("compressed string ends inside a copy") from None
    if len(out) != size:
        raise RdbError(f"compressed string holds {len(out)} bytes, not the {size} announced")
    return bytes(out)


def _copy_back(out: bytearray, distance: int, length: int, size: int) -> None:
    """Append `length` bytes from `distance` back, repeating them where the copy overlaps its output."""
    start = len(out) - distance
    if start < 0:
        raise RdbError("compressed string copies from before its beginning")
    if len(out) + length > size:
        raise RdbError(f"compressed string holds more than the {size} bytes announced")
    piece = out[start : start + length]
    if len(piece) < length:
        piece = (piece * (length // distance + 1))[:length]
    out += piece
