"""The functions of APPLY and FILTER. Most return null for an argument of the wrong kind."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np

from shoal.node.modules.search.aggregation.times import MAX_LAYOUT_BYTES, parse_time
from shoal.node.modules.search.aggregation.values import VALUE_BYTES, Array, Value, as_number, as_text
from shoal.node.modules.search.index.places import Point, meters_between, parse_point
from shoal.node.modules.search.index.tokens import lowered
from shoal.node.modules.search.words import shown
from shoal.plugin import CommandError

MAX_FORMATTED_BYTES = 1 << 16
MAX_PIECES = 250_000
MAX_MATCHED_TERMS = 100
MATCHED_TERMS = b"\0terms"
"""The column from which `matched_terms` takes them."""

_MISCOUNT = "Invalid number of arguments for %s"
_ALL_BYTES = range(256)
_DAY = 86_400
_FIRST_SECOND = -62_135_596_800  # of the year 1
_LAST_SECOND = 253_402_300_799  # of the year 9999
_PLACEHOLDER = re.compile(rb"%(.?)", re.DOTALL)
_PADDED = re.compile(rb"%[-_0^#]*\d")


class Function(NamedTuple):
    """A function of expressions. `run` takes values, and `of_column`, if there is one, a numpy array."""

    run: Callable[..., Value]
    fewest: int = 1
    most: int = 1
    """The number of arguments."""
    of_column: Callable[[Any], Any] | None = None
    reads: bytes | None = None
    """A column whose value precedes the arguments."""
    miscount: str = "Invalid arguments for function '%s'"
    """The error for another number of arguments."""


def _of_number(compute: Callable[[Any], Any]) -> Function:
    """Make a function of one number, which also works on columns. Any other argument gives NaN."""

    def run(value: Value) -> Value:
        number = as_number(value)
        if number is None:
            return math.nan
        with np.errstate(all="ignore"):
            return float(compute(number))

    return Function(run, of_column=compute, miscount=_MISCOUNT)


def _moment(value: Value, earliest: int = 0) -> Any:
    """Return the UTC `datetime` of a Unix time, or None unless it is from `earliest` to the year 9999."""
    seconds = as_number(value)
    if seconds is None or not earliest <= seconds <= _LAST_SECOND:
        return None
    return np.datetime64(int(seconds), "s").item()


def _of_time(compute: Callable[[Any, int], int]) -> Function:
    """Make a function of a Unix time. `compute` gets it as a `datetime` and in seconds."""

    def run(value: Value) -> Value:
        moment = _moment(value)
        return None if moment is None else float(compute(moment, int(as_number(value) or 0)))

    return Function(run)


def _refuse_number(value: Value, position: int, function: str) -> None:
    """Raise Redis's error if an argument that must be a string is a number."""
    if isinstance(value, float):
        raise CommandError(
            f"Invalid type (1) for argument {position} in function '{function}'. "
            "VALIDATE_ARG__STRING(v, 0) was false."
        )


def _parse_time(text: Value, layout: Value) -> Value:
    """Run `parsetime`: return the Unix time in a text by a `strptime` layout, or null if it does not fit."""
    _refuse_number(text, 0, "parsetime")
    _refuse_number(layout, 1, "parsetime")
    return parse_time(text, layout) if isinstance(text, bytes) and isinstance(layout, bytes) else None


def _format_time(value: Value, layout: Value = b"%FT%TZ") -> Value:
    """Run `timefmt`: format a Unix time with `strftime`.

    It gives null for a wrong time, and for a layout that is too long or sets a field's width.
    """
    _refuse_number(layout, 1, "timefmt")
    moment = _moment(value, _FIRST_SECOND)  # as in Redis, only this function goes back beyond 1970
    if (
        moment is None
        or not isinstance(layout, bytes)
        or len(layout) > MAX_LAYOUT_BYTES
        or _PADDED.search(layout)
    ):
        return None
    text: str = moment.strftime(layout.decode(errors="replace").replace("\0", ""))
    return text.encode()


def _matched_terms(terms: Value, most: Value = None) -> Value:
    """Return the first `most` of a row's matched terms, and never more than `MAX_MATCHED_TERMS`."""
    if not isinstance(terms, list):
        return None
    wanted = as_number(most) or 0
    count = int(wanted) if 1 <= wanted < MAX_MATCHED_TERMS else MAX_MATCHED_TERMS
    return terms if len(terms) <= count else terms[:count]


def _upper(text: Value) -> Value:
    if not isinstance(text, bytes):
        return None
    return text.decode(errors="surrogateescape").upper().encode(errors="surrogateescape")


def _substring(text: Value, start: Value, length: Value) -> Value:
    """Return `length` bytes from `start` on. A negative length leaves out that many bytes at the end."""
    if not (isinstance(text, bytes) and isinstance(start, float) and isinstance(length, float)):
        return None
    if not math.isfinite(start + length):
        return None
    return text[int(start) :][: int(length)]


def _format(layout: Value, *values: Value) -> Value:
    """Replace each `%s` in the layout by the next value, and each `%%` by a percent sign."""
    remaining = iter(values)
    size = len(as_text(layout))

    def replacement(match: re.Match[bytes]) -> bytes:
        """Return the text for one placeholder, and keep the result within `MAX_FORMATTED_BYTES`."""
        nonlocal size
        if match[1] == b"%":
            return b"%"
        if match[1] != b"s":
            raise CommandError("Unknown format specifier passed" if match[1] else "Bad format string!")
        for value in remaining:
            text = b"(null)" if value is None else as_text(value)
            size += len(text)
            if size > MAX_FORMATTED_BYTES:
                raise CommandError(f"The result of format is longer than {MAX_FORMATTED_BYTES} bytes")
            return text
        raise CommandError("Not enough arguments for format")

    return _PLACEHOLDER.sub(replacement, as_text(layout))


def _split(text: Value, separators: Value = b",", stripped: Value = b" ") -> Value:
    """Split a text at each byte of `separators`, strip the bytes of `stripped`, and drop empty pieces."""
    if not (isinstance(text, bytes) and isinstance(separators, bytes) and isinstance(stripped, bytes)):
        return None
    pieces = [text]
    first = separators[:1]
    if first:
        pieces = text.translate(bytes.maketrans(separators, first * len(separators))).split(first, MAX_PIECES)
    if len(pieces) > MAX_PIECES:
        raise CommandError(f"The result of split has more than {MAX_PIECES} elements")
    if len(stripped) > len(_ALL_BYTES):  # `strip` searches all of it for each byte
        stripped = bytes(byte for byte in _ALL_BYTES if byte in stripped)
    kept = [piece for each in pieces if (piece := each.strip(stripped))]
    return Array(kept, VALUE_BYTES * len(kept) + len(text))


def _of_texts(compute: Callable[..., int], count: int) -> Function:
    """Make a function of `count` strings that returns a number. Any other argument gives null."""

    def run(*texts: Value) -> Value:
        return float(compute(*texts)) if all(isinstance(text, bytes) for text in texts) else None

    return Function(run, count, count)


def _to_number(value: Value) -> Value:
    number = as_number(value)
    if number is None and value is not None:
        raise CommandError(f"to_number: cannot convert string '{shown(as_text(value))}'")
    return number


def _distance(*values: Value) -> Value:
    """Return the meters between two points, rounded to centimeters, or NaN if one is invalid.

    Each of the points is a string, or two numbers.
    """
    points: list[Point | None] = []
    remaining = iter(values)
    for value in remaining:
        if isinstance(value, float):
            # Two numbers become one string, so that `parse_point` checks both forms alike.
            value = b"%r,%r" % (value, as_number(next(remaining, None)))
        points.append(parse_point(as_text(value)))
    if len(points) != 2 or points[0] is None or points[1] is None:
        return math.nan
    return round(float(meters_between(points[0], *points[1])), 2)


FUNCTIONS = {
    b"abs": _of_number(abs),
    b"ceil": _of_number(np.ceil),
    b"floor": _of_number(np.floor),
    b"exp": _of_number(np.exp),
    b"log": _of_number(np.log),
    b"log2": _of_number(np.log2),
    b"sqrt": _of_number(np.sqrt),
    b"exists": Function(lambda value: float(value is not None)),
    b"case": Function(lambda condition, yes, no: yes if condition else no, 3, 3),
    b"lower": Function(lambda text: lowered(text) if isinstance(text, bytes) else None),
    b"upper": Function(_upper),
    b"strlen": _of_texts(len, 1),
    b"startswith": _of_texts(bytes.startswith, 2),
    b"contains": _of_texts(bytes.count, 2),
    b"substr": Function(_substring, 3, 3),
    b"format": Function(_format, 1, 256),
    b"split": Function(_split, 1, 3, miscount=_MISCOUNT),
    b"to_number": Function(_to_number),
    b"to_str": Function(as_text),
    b"geodistance": Function(_distance, 2, 4),
    b"matched_terms": Function(_matched_terms, 0, 1, reads=MATCHED_TERMS),
    b"parsetime": Function(_parse_time, 2, 2),
    b"timefmt": Function(_format_time, 1, 2),
    b"minute": _of_time(lambda _, seconds: seconds - seconds % 60),
    b"hour": _of_time(lambda _, seconds: seconds - seconds % 3600),
    b"day": _of_time(lambda _, seconds: seconds - seconds % _DAY),
    b"month": _of_time(lambda moment, seconds: seconds - seconds % _DAY - (moment.day - 1) * _DAY),
    b"dayofweek": _of_time(lambda moment, _: moment.isoweekday() % 7),
    b"dayofmonth": _of_time(lambda moment, _: moment.day),
    b"dayofyear": _of_time(lambda moment, _: moment.timetuple().tm_yday - 1),
    b"monthofyear": _of_time(lambda moment, _: moment.month - 1),
    b"year": _of_time(lambda moment, _: moment.year),
}
