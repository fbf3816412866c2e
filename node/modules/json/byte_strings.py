"""What C does with `memchr` and `memcpy`. The compiled loops use `native/byte_strings.pxd` instead."""

from __future__ import annotations


def find(data: bytes, byte: int, start: int, stop: int) -> int:
    """Return the first position of a byte in a range, or else `stop`. C does not check the bounds."""
    position = data.find(byte, start, stop)
    return stop if position < 0 else position


def replaced(text: bytes, start: int, stop: int, value: bytes) -> bytes:
    """Return the text with a value in place of a range, which must lie within it."""
    return b"".join((text[:start], value, text[stop:]))
