"""What C does with a cast. The compiled loops use `native/array_casts.pxd` instead."""

from __future__ import annotations

from array import array
from typing import Any


def integers(numbers: array[int]) -> array[int]:
    """Return the array. In C, this is a pointer without bounds checks, valid until its length changes."""
    return numbers


def doubles(numbers: array[float]) -> array[float]:
    """Like `integers`."""
    return numbers


def singles(numbers: Any) -> Any:
    """Like `integers`. It also takes the bytes of such floats."""
    return memoryview(numbers).cast("f") if isinstance(numbers, bytes) else memoryview(numbers)


def flags(mask: bytearray) -> bytearray:
    """Like `integers`."""
    return mask


def single(number: float) -> float:
    """Round to a float of 32 bits."""
    return array("f", (number,))[0]
