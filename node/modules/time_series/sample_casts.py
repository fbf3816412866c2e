"""What C does with a cast or a few instructions. The compiled loops use `native/sample_casts.pxd`."""

from __future__ import annotations

from array import array
from struct import pack, unpack


def bits_of(value: float) -> int:
    return int.from_bytes(pack("<d", value), "little")


def double_of(bits: int) -> float:
    value: float = unpack("<d", bits.to_bytes(8, "little"))[0]
    return value


def leading_zeros(word: int) -> int:
    return 64 - word.bit_length()


def trailing_zeros(word: int) -> int:
    return (word & -word).bit_length() - 1


def words(numbers: array[int]) -> array[int]:
    """In C, a pointer without bounds checks. It is valid until the array changes its length."""
    return numbers


def doubles(numbers: array[float]) -> array[float]:
    """Like `words`."""
    return numbers


def bits_at(data: array[int], length: int, rest: int, at: int) -> int:
    """Return 64 bits from a position in so many words. They are followed by `rest`, and then by zeros."""
    index = at >> 6
    if index >= length:
        return rest >> (at & 63) if index == length else 0
    following = data[index + 1] if index + 1 < length else rest
    return (following << 64 | data[index]) >> (at & 63) & 0xFFFFFFFFFFFFFFFF


def buffer(size: int) -> bytearray:
    """In C, it is not cleared."""
    return bytearray(size)


def write(out: bytearray, at: int, text: bytes) -> int:
    """Copy a text, for which there must be room. Returns its end."""
    out[at : at + len(text)] = text
    return at + len(text)


def start_of(written: bytearray, size: int) -> bytes:
    return bytes(written[:size])
