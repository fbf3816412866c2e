"""Doubles as Redis prints them."""

from __future__ import annotations

import math
from collections.abc import Iterable

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED:
    from shoal.node.resp.native import floats as compiled

_MAX_PLAIN = float(1 << 62)
_MIN_PLAIN = -_MAX_PLAIN
"""Integers in this range are printed without an exponent."""


def format_float(number: float) -> bytes:
    """The shortest text that reads back as the same double, as Redis prints scores: 3, 0.1, inf, 1e+20."""
    if _MIN_PLAIN <= number <= _MAX_PLAIN and (whole := int(number)) == number:
        return b"-0" if not whole and math.copysign(1, number) < 0 else b"%d" % whole
    text = repr(number)
    # In this range, neither Python nor Redis prints an exponent, however many digits there are.
    if 0.001 <= abs(number) < 10_000.0 or not math.isfinite(number):
        return text.encode()
    if "e" not in text and "." in text[-7:]:  # at most six decimals, which Redis prints plainly too
        return text.encode()
    mantissa, _, exponent = text.partition("e")
    before, _, after = mantissa.partition(".")
    text = lay_out((before + after).lstrip("-0"), int(exponent or 0) - len(after))
    return (f"-{text}" if number < 0 else text).encode()


def format_floats(numbers: Iterable[float]) -> list[bytes]:
    return list(map(compiled.format_float if IS_COMPILED else format_float, numbers))


def format_lua_number(number: float) -> bytes:
    """A number that a script passes to a command. Zero loses its sign, and NaN keeps it."""
    if math.isnan(number) and math.copysign(1, number) < 0:
        return b"-nan"
    return format_float(number + 0.0)  # -0.0 + 0.0 is 0.0


def lay_out(digits: str, power: int) -> str:
    """Digits times a power of ten, with an exponent where Redis 8.0 and Valkey 8.1 print one."""
    exponent = power + len(digits) - 1
    if 0 <= power <= 7:
        return digits + "0" * power
    if power < 0 and (power >= -6 or abs(exponent) <= 3):
        padded = digits.zfill(1 - power)
        return f"{padded[:power]}.{padded[power:]}"
    return f"{digits[0]}.{digits[1:]}".removesuffix(".") + f"e{exponent:+}"
