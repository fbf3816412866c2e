"""Reads a time as C's `strptime` does. Python's lacks %F, %T and %s, and refuses text after the time."""

from __future__ import annotations

import re
from functools import lru_cache

import numpy as np

MAX_LAYOUT_BYTES = 256

_MONTHS = b"january february march april may june july august september october november december".split()
_WEEKDAYS = b"monday tuesday wednesday thursday friday saturday sunday".split()
_DIRECTIVE = re.compile(rb"%.?|.", re.DOTALL)
# fmt: off
_SHORT_FORMS = {
    b"%F": b"%Y-%m-%d", b"%D": b"%m/%d/%y", b"%x": b"%m/%d/%y", b"%T": b"%H:%M:%S", b"%X": b"%H:%M:%S",
    b"%R": b"%H:%M", b"%r": b"%I:%M:%S %p", b"%c": b"%a %b %d %H:%M:%S %Y", b"%e": b"%d", b"%k": b"%H",
    b"%l": b"%I", b"%B": b"%b", b"%h": b"%b", b"%A": b"%a", b"%n": b" ", b"%t": b" ",
}
_RANGES = {
    b"%Y": (0, 9999), b"%y": (0, 99), b"%m": (1, 12), b"%d": (1, 31), b"%j": (1, 366), b"%H": (0, 23),
    b"%I": (1, 12), b"%M": (0, 59), b"%S": (0, 61), b"%s": (0, 1 << 53), b"%u": (1, 7), b"%w": (0, 6),
}
# fmt: on
_PATTERNS = {
    **{name: rb" *+\d{1,%d}" % len(str(high)) for name, (_, high) in _RANGES.items()},
    b"%b": b"|".join(name + b"|" + name[:3] for name in _MONTHS),
    b"%a": b"|".join(name + b"|" + name[:3] for name in _WEEKDAYS),
    b"%p": b"am|pm",
    b"%z": rb"z|[+-]\d\d(?::?[0-5]\d)?",
    b"%Z": rb"\S*",
    b"%%": b"%",
}


@lru_cache(64)
def _steps(layout: bytes) -> list[tuple[bytes, re.Pattern[bytes]]]:
    """Return each directive or literal byte of a layout, with the pattern that it matches.

    An unknown directive matches only itself.
    """
    names = _DIRECTIVE.findall(_DIRECTIVE.sub(lambda match: _SHORT_FORMS.get(match[0], match[0]), layout))
    patterns = (rb"\s*" if name.isspace() else _PATTERNS.get(name, re.escape(name)) for name in names)
    return [(name, re.compile(each, re.IGNORECASE)) for name, each in zip(names, patterns, strict=True)]


def parse_time(text: bytes, layout: bytes) -> float | None:
    """Return the Unix time, or None if the text does not fit."""
    if len(layout) > MAX_LAYOUT_BYTES:
        return None
    words = dict[bytes, bytes]()
    position = 0
    for name, pattern in _steps(layout):
        if (match := pattern.match(text, position)) is None:
            return None
        words[name] = match[0].strip().lower()
        position = match.end()
    numbers = {name: int(word) for name, word in words.items() if name in _RANGES}
    if not all(_RANGES[name][0] <= number <= _RANGES[name][1] for name, number in numbers.items()):
        return None
    if b"%s" in numbers:
        return float(numbers[b"%s"])
    return 86_400.0 * _days(numbers, words) + _seconds(numbers, words)


def _days(numbers: dict[bytes, int], words: dict[bytes, bytes]) -> int:
    """Return the days since 1970 for the parsed directives. As in C, the default date is 1900-01-01."""
    year = numbers.get(b"%Y", 1900)
    month = numbers.get(b"%m", 1)
    if b"%y" in numbers:
        year = 1969 + (numbers[b"%y"] - 69) % 100  # 69 to 99 are 19xx, and the others 20xx
    if b"%b" in words:
        month = 1 + [name[:3] for name in _MONTHS].index(words[b"%b"][:3])
    if b"%j" in numbers:  # the day of the year
        month = 1
        day = numbers[b"%j"]
    else:
        day = numbers.get(b"%d", 1)
    return int(np.datetime64(f"{year:04}-{month:02}-01").astype(np.int64)) + day - 1


def _seconds(numbers: dict[bytes, int], words: dict[bytes, bytes]) -> int:
    """Return the seconds since midnight for the parsed directives, converted to UTC if there is a zone."""
    hours = numbers.get(b"%H", 0)
    minutes = numbers.get(b"%M", 0)
    if b"%I" in numbers:
        hours = numbers[b"%I"] % 12 + 12 * (words.get(b"%p") == b"pm")
    if (zone := words.get(b"%z", b"z").replace(b":", b"")) != b"z":
        # The zone is `+hh` or `+hhmm`. Its sign applies to the minutes too.
        hours -= int(zone[:3])
        minutes -= int(zone[:1] + b"0" + zone[3:])
    return 3600 * hours + 60 * minutes + numbers.get(b"%S", 0)
