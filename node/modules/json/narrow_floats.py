"""Rounds numbers to floats of 16 or 32 bits, for JSON.SET's option FPHA and for Redis's files.

Redis 8.8 can keep an array of numbers in such a type. Shoal keeps the text that they stand for.
"""

from __future__ import annotations

import math
import struct
from typing import Any

TYPES = {b"FP16": "F16", b"BF16": "BF16", b"FP32": "F32", b"FP64": "F64"}
"""The arguments of FPHA, and their names in errors."""

_FORMATS = {"F16": "<e", "BF16": "<f", "F32": "<f", "F64": "<d"}
_FEWEST_DIGITS = {"F16": 3, "BF16": 2, "F32": 6, "F64": 15}
"""Any number with no more digits survives the type, so trying fewer finds nothing else."""


def rounded(number: float, kind: str) -> float:
    """Return the nearest number that the float type `kind` can hold, or infinity if it overflows."""
    try:
        data = struct.pack(_FORMATS[kind], number)
    except OverflowError:
        return math.inf
    if kind == "BF16":
        # A bfloat16 is the upper half of a float. Round to that half, with ties to even.
        bits = int.from_bytes(data, "little")
        data = ((bits + 0x7FFF + (bits >> 16 & 1)) & 0xFFFF0000).to_bytes(4, "little")
    nearest: float = struct.unpack(_FORMATS[kind], data)[0]
    return nearest


def shortest(number: float, kind: str) -> float:
    """Return the double with the fewest digits that rounds to this number: 0.1 for 0.10000000149.

    As in Redis, a whole number of 16 bits stays as it is.
    """
    if kind != "F32" and number.is_integer():
        return number
    for digits in range(_FEWEST_DIGITS[kind], 10):
        if rounded(short := float(f"{number:.{digits}g}"), kind) == number:
            return short
    return number


def as_written(number: float, kind: str) -> float:
    """Return the number that a client has probably sent. A file does not tell whether it was rounded.

    Redis narrows an array by itself if that loses nothing. So a short or a whole number is taken as exact,
    except for a whole one that is the nearest to a short one, such as 3e10.
    """
    if _is_short(number):
        return number
    short = shortest(number, kind)
    return number if number.is_integer() and not _is_short(short) else short


def _is_short(number: float) -> bool:
    """Whether six significant digits give the number exactly."""
    return float(f"{number:.6g}") == number


def narrowed(value: Any, kind: str) -> Any:
    """Return a decoded value with its arrays rounded to the float type `kind`, at any depth.

    Only an array that has only numbers, and a double among them, is rounded. Raises OverflowError if one of
    them does not fit.
    """
    if isinstance(value, dict):
        return {name: narrowed(member, kind) for name, member in value.items()}
    if not isinstance(value, list):
        return value
    types = set(map(type, value))
    if float not in types or not types <= {int, float}:
        return [narrowed(element, kind) for element in value]
    numbers = [rounded(float(number), kind) for number in value]
    if not all(map(math.isfinite, numbers)):
        raise OverflowError
    return [shortest(number, kind) for number in numbers]
