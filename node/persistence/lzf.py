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

import re
from contextlib import suppress
from functools import cache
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
_WINDOW_BYTES, _LITERAL_BYTES = 8192, 32
MAX_INSTRUCTION_BYTES = 1 + _LITERAL_BYTES
_INSTRUCTIONS_PER_STEP, _MAX_COPY_BYTES = 4000, 264
_PROBED_BYTES = 1 << 16
ZEROS = bytes(32 * 1024)
"""An empty page of a sparse value. It is compressed by itself, so a reader can recognize it."""


def compress(data: bytes, max_size: int) -> bytes | None:
    """Compress to at most `max_size` bytes, or return None."""
    return None if liblzf is None else liblzf.compress(data, max_size)


def compress_part(data: bytes) -> bytes:
    """Compress a part of a string, even if it grows. The results can be joined. This needs liblzf."""
    packed = compress(data, len(data) + len(data) // 16 + 64)
    assert packed is not None
    return packed


class Decompressor:
    """Decompresses a long string as it arrives, at most a megabyte at a time. This needs liblzf.

    liblzf takes only whole strings. So each step gives it some whole instructions, after literals with the
    output to which they can refer.
    """

    def __init__(self) -> None:
        self._window = b""

    def step(self, data: bytes, start: int, end: int) -> tuple[bytes, int]:
        """Return the output of the next instructions between two positions, and where they end."""
        zeros, end = compressed_zeros(), min(end, start + _INSTRUCTIONS_PER_STEP * MAX_INSTRUCTION_BYTES)
        if (next_zeros := data.find(zeros, start, end)) == start:
            self._window = ZEROS[:_WINDOW_BYTES]
            return ZEROS, start + len(zeros)
        match = _instructions().match
        if (found := match(data, start, max(next_zeros, start)) or match(data, start, end)) is None:
            raise RdbError("compressed string ends inside an instruction")
        window = self._window
        literals = (window[at : at + _LITERAL_BYTES] for at in range(0, len(window), _LITERAL_BYTES))
        packed = b"".join([b"%c%b" % (len(literal) - 1, literal) for literal in literals]) + found[0]
        try:
            most = min(_MAX_EXPANSION * len(found[0]), _INSTRUCTIONS_PER_STEP * _MAX_COPY_BYTES)
            output = _expanded(packed, len(window) + most)
            assert output is not None
        except ValueError:
            raise RdbError("compressed string copies from before its beginning") from None
        self._window = output[-_WINDOW_BYTES:]
        return output[len(window) :], found.end()


@cache
def _instructions() -> re.Pattern[bytes]:
    literals = (rb"\x%02x.{%d}" % (size - 1, size) for size in (_LITERAL_BYTES, *range(1, _LITERAL_BYTES)))
    one = rb"[\xe0-\xff]..|[\x20-\xdf].|%b" % b"|".join(literals)
    return re.compile(rb"(?:%b){1,%d}+" % (one, _INSTRUCTIONS_PER_STEP), re.DOTALL)


@cache
def compressed_zeros() -> bytes:
    return compress_part(ZEROS)


def _expanded(data: bytes, max_size: int) -> bytes | None:
    """The binding crashes if it cannot allocate its buffer. So ask for as much first."""
    assert liblzf is not None
    if max_size > _PROBED_BYTES:
        bytes(max_size + _PROBED_BYTES)
    result: bytes | None = liblzf.decompress(data, max_size)
    return result


def decompress(data: bytes, size: int) -> bytes:
    """Decompress to exactly `size` bytes, or raise RdbError.

    If liblzf fails, the Python decoder finds the reason. liblzf allocates `size` bytes up front, so it is
    never given an impossible size.
    """
    if liblzf is not None and size <= _MAX_EXPANSION * len(data):
        with suppress(ValueError):
            if (result := _expanded(data, size)) is not None and len(result) == size:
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
