"""LZF, the compression of strings in RDB data.

A compressed string is a sequence of instructions, selected by the top three bits of their first byte:

- 0: a literal. The low five bits plus 1 give its length.
- 1 to 7: a back reference, or copy. These bits plus 2 give its length; after 7, the next byte is added. The
  low five bits and the following byte give the distance minus 1. The copy may overlap its own output.

`lzf_codec.py` and `native/lzf_codec.pyx` write and read the instructions. Both read all LZF data, but they
write different bytes: pure Python compresses only runs of zeros.

Source: the format of LibLZF.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO

from shoal.node.implementation import IS_COMPILED
from shoal.node.persistence.errors import RdbError

if IS_COMPILED:
    from shoal.node.persistence.native.lzf_codec import MIN_COMPRESSED_BYTES, compress, compress_part, expand
else:
    from shoal.node.persistence.lzf_codec import MIN_COMPRESSED_BYTES, compress, compress_part, expand

__all__ = [
    "COMPRESSED_ZEROS", "MAX_INSTRUCTION_BYTES", "MIN_COMPRESSED_BYTES", "WRONG_SIZE", "ZEROS",
    "Decompressor", "compress", "compress_part", "decompress", "decompress_in_steps",
]  # fmt: skip

MAX_INSTRUCTION_BYTES = 33
WRONG_SIZE = "compressed string does not have the size that it announces"
ZEROS = bytes(32 * 1024)
"""An empty page of a sparse value. It is compressed by itself, so a reader can recognize it."""
COMPRESSED_ZEROS = b"\x01\0\0" + b"\xe0\xff\0" * 124 + b"\xe0\x13\0\x01\0\0"
"""Stored files have this exact form, so it cannot change."""

_CUT_SHORT = "compressed string ends inside an instruction"
_MAX_EXPANSION = 88
"""A three-byte back reference expands to at most 264 bytes."""
_WINDOW_BYTES = 8192
"""The greatest distance of a back reference."""
_STEP_BYTES = (1 << 20) // _MAX_EXPANSION
"""The most input that cannot expand to more than a megabyte."""


class Decompressor:
    """Decompresses a long string as it arrives, at most a megabyte at a time."""

    def __init__(self) -> None:
        self._window = b""
        """The end of the output so far, from which back references copy."""

    def step(self, data: bytes, start: int, end: int) -> tuple[bytes, int]:
        """Return the output of the next instructions between two positions, and where they end."""
        end = min(end, start + _STEP_BYTES)
        if data.startswith(COMPRESSED_ZEROS, start, end):
            output = ZEROS
            used = len(COMPRESSED_ZEROS)
        else:
            # Stop before the next empty page, but leave room for one instruction.
            if (next_zeros := data.find(COMPRESSED_ZEROS, start + MAX_INSTRUCTION_BYTES, end)) >= 0:
                end = next_zeros
            output, used = expand(data[start:end], self._window)
        if not used:
            raise RdbError(_CUT_SHORT)
        self._window = (self._window + output[-_WINDOW_BYTES:])[-_WINDOW_BYTES:]
        return output, start + used


def decompress(data: bytes, size: int) -> bytes:
    """Decompress to exactly `size` bytes, or raise RdbError."""
    if len(data) > _STEP_BYTES:
        return _decompress_long(data, size)
    output, used = expand(data, b"")
    if used < len(data):
        raise RdbError(_CUT_SHORT)
    if len(output) != size:
        raise RdbError(WRONG_SIZE)
    return output


def _decompress_long(data: bytes, size: int) -> bytes:
    """Decompress a long string in steps, between which other threads can run.

    The result is allocated first, so a lack of memory shows before any work is done.
    """
    if size > _MAX_EXPANSION * len(data):
        raise RdbError(WRONG_SIZE)
    result = BytesIO(bytes(size))  # it takes its contents, and gives them away, without a copy
    result.writelines(decompress_in_steps(data, size))
    return result.getvalue()


def decompress_in_steps(data: bytes, size: int) -> Iterator[bytes]:
    """Yield the result of `decompress` in parts."""
    decompressor = Decompressor()
    position = 0
    missing = size
    while position < len(data):
        output, position = decompressor.step(data, position, len(data))
        missing -= len(output)
        if missing < 0:
            break
        yield output
    if missing:
        raise RdbError(WRONG_SIZE)
