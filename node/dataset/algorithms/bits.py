"""Bit operations on byte strings. As in Redis, bit 0 is the most significant bit of the first byte.

Bits beyond the end read as zero.
"""

from __future__ import annotations

Bytes = bytes | bytearray


def get_bits(value: Bytes, offset: int, width: int) -> int:
    """Read `width` bits at a bit offset as an unsigned number."""
    first = offset >> 3
    end = (offset + width + 7) >> 3
    window = int.from_bytes(value[first:end].ljust(end - first, b"\0"))
    return window >> ((end << 3) - offset - width) & ((1 << width) - 1)


def set_bits(value: bytearray, offset: int, width: int, number: int) -> None:
    """Overwrite `width` bits, which must lie inside the value."""
    first = offset >> 3
    end = (offset + width + 7) >> 3
    shift = (end << 3) - offset - width  # the bits that follow the field in its last byte
    window = int.from_bytes(value[first:end])
    window = window & ~(((1 << width) - 1) << shift) | number << shift
    value[first:end] = window.to_bytes(end - first)


def count_bits(value: Bytes, start: int, stop: int) -> int:
    """Count the set bits in `[start, stop)`."""
    return int.from_bytes(_window(value, start, stop, outside=0)).bit_count()


def find_bit(value: Bytes, bit: int, start: int, stop: int) -> int | None:
    """Return the position of the first bit in `[start, stop)` that equals `bit`, or None."""
    window = _window(value, start, stop, outside=1 - bit)
    rest = window.lstrip(b"\0" if bit else b"\xff")
    if not rest:
        return None
    leading = rest[0] if bit else rest[0] ^ 0xFF
    byte_index = (start >> 3) + len(window) - len(rest)
    return (byte_index << 3) + 8 - leading.bit_length()


def _window(value: Bytes, start: int, stop: int, outside: int) -> bytes:
    """The bytes that hold bits `start` to `stop`, their other bits set to `outside`."""
    window = bytearray(value[start >> 3 : (stop + 7) >> 3])
    before = 0xFF00 >> (start & 7) & 0xFF  # in the first byte, the bits before `start`
    after = 0xFF >> ((stop - 1 & 7) + 1)  # in the last byte, the bits from `stop` on
    if outside:
        window[0] |= before
        window[-1] |= after
    else:
        window[0] &= ~before
        window[-1] &= ~after
    return bytes(window)
