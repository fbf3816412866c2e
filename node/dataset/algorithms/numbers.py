"""Parses and formats numbers as Redis does, which is stricter than Python's `int` and `float`."""

from __future__ import annotations

import math
import re
from decimal import Decimal
from fractions import Fraction
from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED
from shoal.node.resp.floats import format_float as format_float
from shoal.node.resp.replies import NOT_AN_INTEGER as NOT_AN_INTEGER
from shoal.node.resp.replies import CommandError

INT64_MAX = (1 << 63) - 1
INT64_MIN = -(1 << 63)
UINT64_MAX = (1 << 64) - 1

NOT_A_FLOAT = "ERR value is not a valid float"

_INT64_DIGITS = 19
_ZERO = ord("0")
_FLOAT = re.compile(
    rb"[+-]?(?:(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:e[+-]?[0-9]{1,4})?|inf(?:inity)?)\Z", re.IGNORECASE
)
_HEXADECIMAL = re.compile(
    rb"[+-]?0x(?:[0-9a-f]{1,99}\.?[0-9a-f]{0,99}|\.[0-9a-f]{1,99})(?:p[+-]?[0-9]{1,3})?\Z", re.IGNORECASE
)
_UNSIGNED = re.compile(rb"[ \t\n\v\f\r]*([+-]?)([0-9]+)\Z")
_NOT_ZERO = b"123456789"
_INFINITIES = {b"-inf": -math.inf, b"+inf": math.inf, b"inf": math.inf}
"""The common spellings."""
_MAX_FLOAT_LENGTH = 4096
"""Longer than any double printed in full, but below Python's limit on digits."""
_SHORT_FLOAT = 32
_MAX_LONG_DOUBLE_LENGTH = 5120
"""Redis's limit. The largest long double has 4,932 digits before the point."""
_LONG_DOUBLE_LIMIT = 1 << 16384
LONG_DOUBLE_MAX = Fraction((1 << 64) - 1 << 16320)
_SMALLEST_LONG_DOUBLE = Fraction(1, 1 << 16446)
"""Half the smallest subnormal. Anything less rounds to zero."""
_SPACE = b" \t\n\v\f\r"


def as_int64(number: int) -> int:
    """Wrap around to a signed 64-bit integer, as C arithmetic does."""
    return (number - INT64_MIN & (1 << 64) - 1) + INT64_MIN


def parse_integer(text: bytes | bytearray) -> int | None:
    """Parse a signed 64-bit integer in canonical form: no plus sign, leading zero or space. Else None.

    A regular expression would take twice as long.
    """
    if len(text) < _INT64_DIGITS and text.isdigit() and (text[0] != _ZERO or len(text) == 1):
        return int(text)
    digits = text if text.isdigit() else text[1:] if text[:1] == b"-" else b""
    if not digits.isdigit() or (digits[0] == _ZERO and text != b"0") or len(digits) > _INT64_DIGITS:
        return None
    number = int(text)
    return number if INT64_MIN <= number <= INT64_MAX else None


def require_integer(text: bytes | bytearray, error: str = NOT_AN_INTEGER) -> int:
    """`parse_integer`, or a CommandError with the given text."""
    number = parse_integer(text)
    if number is None:
        raise CommandError(error)
    return number


def parse_plain_decimal(text: bytes) -> float | None:
    """Parse a short number without an exponent, as most are. Return None for any other text."""
    is_plain = len(text) < _SHORT_FLOAT and text.removeprefix(b"-").replace(b".", b"", 1).isdigit()
    return float(text) if is_plain else None


if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.dataset.native import integers

    as_int64 = integers.as_int64
    parse_integer = integers.parse_integer
    require_integer = integers.require_integer
    parse_plain_decimal = integers.parse_plain_decimal


def parse_c_unsigned(text: bytes) -> int | None:
    """Parse the whole text as C's `strtoull` does, or return None. `-1` wraps to the maximum."""
    found = _UNSIGNED.match(text)
    if found is None or len(found[2]) > _MAX_FLOAT_LENGTH or int(found[2]) > UINT64_MAX:
        return None
    number = int(found[2])
    return -number & UINT64_MAX if found[1] == b"-" else number


def parse_float(text: bytes) -> float | None:
    """Parse the whole text as C's `strtod` does, or return None.

    Accepts infinity and hexadecimal. Rejects leading spaces, underscores, NaN, overflow and underflow.
    """
    if (plain := parse_plain_decimal(text)) is not None:
        return plain
    if len(text) >= _MAX_FLOAT_LENGTH or not _FLOAT.match(text):
        return _parse_hexadecimal(text) if _HEXADECIMAL.match(text) else None
    number = float(text)
    if number and not math.isinf(number):
        return number
    if math.isinf(number):
        return number if b"n" in text.lower() else None  # "inf" is valid, and an overflow is not
    is_too_small = any(digit in _NOT_ZERO for digit in text.lower().partition(b"e")[0])
    return None if is_too_small else number


def _parse_hexadecimal(text: bytes) -> float | None:
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return None


def parse_range_end(text: bytes) -> float | None:
    """Parse a bound of a score range. Redis is lenient here and accepts whatever `strtod` does.

    Leading spaces are skipped, an empty text is 0, a zero byte ends the text, and overflow gives infinity.
    """
    if len(text) < _SHORT_FLOAT and text.isdigit():
        return float(text)
    if text in _INFINITIES:
        return _INFINITIES[text]
    text = text.partition(b"\0")[0].lstrip(_SPACE)
    if not text:
        return 0.0
    if _FLOAT.match(text) and len(text) < _MAX_FLOAT_LENGTH:
        return float(text)
    return parse_float(text)


def require_float(text: bytes, error: str = NOT_A_FLOAT) -> float:
    """`parse_float`, or a CommandError with the given text."""
    number = parse_plain_decimal(text) or parse_float(text)  # the first spares most numbers a call
    if number is None:
        raise CommandError(error)
    return number


def parse_long_double(text: bytes) -> Fraction | float | None:
    """Parse like `strtold`. Returns the exact x87 long double, an infinite float, or None if invalid."""
    if len(text) >= _MAX_LONG_DOUBLE_LENGTH:
        return None
    if _HEXADECIMAL.match(text):
        if text.lstrip(b"+-")[2:].isalnum() and not set(text) & set(b"pP"):  # keep all 64 bits of an integer
            return as_long_double(Fraction(int(text, 16)))
        double = _parse_hexadecimal(text)
        return None if double is None else Fraction(double)
    if not _FLOAT.match(text):
        return None
    if b"n" in text.lower():  # "inf" or "infinity"
        return float(text)
    number = Fraction(Decimal(text.decode()))  # Decimal reads any number of digits, int does not
    rounded = as_long_double(number)
    if abs(rounded) >= _LONG_DOUBLE_LIMIT or (number and abs(number) < _SMALLEST_LONG_DOUBLE):
        return None
    return rounded


def add_as_long_double(value: Fraction | float, increment: Fraction | float) -> bytes:
    """The sum of two numbers as INCRBYFLOAT prints it: 17 decimals, trailing zeros trimmed.

    Raises CommandError if it is not finite.
    """
    if not isinstance(value, Fraction) or not isinstance(increment, Fraction):
        raise CommandError("ERR increment would produce NaN or Infinity", is_conflict=True)
    total = as_long_double(value + increment)
    if abs(total) >= _LONG_DOUBLE_LIMIT:
        raise CommandError("ERR increment would produce NaN or Infinity", is_conflict=True)
    return format_long_double(total)


def format_long_double(number: Fraction) -> bytes:
    """A number in 17 decimals, trailing zeros trimmed."""
    sign = "-" if number < 0 else ""
    whole, decimals = divmod(round(abs(number) * 10**17), 10**17)
    text = f"{sign}{Decimal(whole)}.{decimals:017d}".rstrip("0").removesuffix(".")
    return b"0" if text == "-0" else text.encode()


def as_long_double(number: Fraction) -> Fraction:
    """Round to the 64-bit mantissa of an x87 long double, which is what Redis computes with."""
    if not number:
        return number
    exponent = number.numerator.bit_length() - number.denominator.bit_length()
    # The bit lengths give the magnitude only within a factor of two, so one of two shifts leaves 64 bits.
    for shift in (64 - exponent, 63 - exponent):
        scaled = number * Fraction(2) ** shift
        if abs(scaled) < 1 << 64:
            break
    return Fraction(round(scaled)) / Fraction(2) ** shift
