"""Formats a double with exactly the digits of Redis and Valkey. Digests need this; replies do not.

Both servers use Grisu2, which computes in 64 bits. Its output always round-trips, but for a few doubles it
differs from the shortest, nearest digits that Python prints.

Source: Florian Loitsch, "Printing Floating-Point Numbers Quickly and Accurately with Integers", 2010.
"""

from __future__ import annotations

import math
from fractions import Fraction
from functools import cache

from shoal.node.resp.floats import format_float, lay_out

_MIN_EXPONENT = -1074
_POWERS_OF_TEN = range(-348, 341, 8)
_MAX_FRACTION_BITS = 60


def grisu_text(number: float) -> bytes:
    """A double in Grisu2's digits. Unlike in a reply, a round integer may get an exponent: 1e+8."""
    if not math.isfinite(number) or (abs(number) < 1e8 and number == int(number)):
        return format_float(number)
    digits, power = _digits(abs(number))
    return (b"-" if number < 0 else b"") + lay_out(str(digits), power).encode()


def _digits(number: float) -> tuple[int, int]:
    """Return the digits and the exponent of the shortest decimal that is certain to round-trip."""
    exponent = max(math.frexp(number)[1] - 53, _MIN_EXPONENT)
    # In quarters of the last place, the midpoints to the neighboring doubles are integers too.
    quarters = 4 * int(math.ldexp(number, -exponent))
    below = 1 if quarters == 1 << 54 else 2  # doubles are twice as dense below a power of two
    shift = 64 - quarters.bit_length()
    factor, power, fraction_bits = _scale(exponent - 2 - shift)
    low, middle, high = (((quarters + step << shift) * factor + (1 << 63)) >> 64 for step in (-below, 0, 2))
    # Each product may be off by one, so narrow the interval of the decimals that round-trip.
    low += 1
    high -= 1
    unit = 10**9 << fraction_bits
    power = 9 - power
    # Take more digits until a multiple of `unit` is in the interval, then choose the nearest one.
    while high - high % unit < low:
        low *= 10
        middle *= 10
        high *= 10
        power -= 1
    found = high - high % unit
    while found - unit >= low and abs(found - unit - middle) < abs(found - middle):
        found -= unit
    return found // unit, power


@cache
def _scale(exponent: int) -> tuple[int, int, int]:
    """The power of ten that brings 64 bits with this binary exponent near to 1.

    Returns its first 64 bits, its decimal exponent, and how many bits of the product are a fraction.
    """
    for power in _POWERS_OF_TEN:
        bits = math.floor(power * math.log2(10)) + 1
        if -exponent - bits <= _MAX_FRACTION_BITS:
            break
    return round(Fraction(10) ** power * Fraction(2) ** (64 - bits)), power, -exponent - bits
