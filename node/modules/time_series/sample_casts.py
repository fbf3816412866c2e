"""What C does with a cast or one instruction. The compiled loops use `native/sample_casts.pxd` instead."""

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
