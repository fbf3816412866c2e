"""The bit-level operations on numbers that Lua 5.1 lacks."""

from __future__ import annotations

from collections.abc import Callable
from math import copysign, inf
from struct import pack, unpack


def numeric_tools() -> dict[bytes, Callable[..., object]]:
    """Return the host functions for the sandbox's libraries. Doubles and floats are big-endian."""
    return {
        b"bit_and": lambda a, b: int(a) & int(b),
        b"bit_or": lambda a, b: int(a) | int(b),
        b"bit_xor": lambda a, b: int(a) ^ int(b),
        b"pack_double": lambda number: pack(">d", number),
        b"unpack_double": lambda data: unpack(">d", data)[0],
        b"pack_float": _pack_float,
        b"unpack_float": lambda data: unpack(">f", data)[0],
    }


def _pack_float(number: float) -> bytes:
    """Pack a double as a float. Overflow gives infinity, as in C."""
    try:
        return pack(">f", number)
    except OverflowError:
        return pack(">f", copysign(inf, number))
