"""Parses the timeouts of blocking commands."""

from __future__ import annotations

import math

from shoal.node.dataset.algorithms.numbers import INT64_MAX, parse_float, parse_long_double, require_integer
from shoal.node.resp.replies import CommandError

NOT_A_FLOAT = "ERR timeout is not a float or out of range"
NOT_AN_INTEGER = "ERR timeout is not an integer or out of range"
NEGATIVE = "ERR timeout is negative"
OUT_OF_RANGE = "ERR timeout is out of range"


def parse_timeout(text: bytes, now_ms: int) -> int:
    """Parse fractional seconds and round up to milliseconds. 0 means no timeout."""
    seconds = parse_float(text)
    if seconds is None:
        return _parse_beyond_doubles(text)
    if math.isinf(seconds * 1000):
        raise CommandError(OUT_OF_RANGE if seconds > 0 else NEGATIVE)
    return _checked(math.ceil(seconds * 1000), now_ms)


def _parse_beyond_doubles(text: bytes) -> int:
    """Parse a timeout that needs a long double, so is either out of range or almost zero."""
    seconds = parse_long_double(text)
    if seconds is None:
        raise CommandError(NOT_A_FLOAT)
    if not -1 < seconds < 1:
        raise CommandError(OUT_OF_RANGE if seconds > 0 else NEGATIVE)
    return 1 if seconds > 0 else 0


def parse_timeout_ms(text: bytes, now_ms: int) -> int:
    """Parse integer milliseconds. 0 means no timeout."""
    return _checked(require_integer(text, NOT_AN_INTEGER), now_ms)


def _checked(timeout_ms: int, now_ms: int) -> int:
    """Return a timeout, unless it is negative or its deadline would not fit in 64 bits."""
    if timeout_ms < 0:
        raise CommandError(NEGATIVE)
    if timeout_ms > INT64_MAX - now_ms:
        raise CommandError(OUT_OF_RANGE)
    return timeout_ms
