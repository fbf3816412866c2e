"""Groups keys by the beginnings of their names. No I/O."""

from __future__ import annotations

import re

MAX_DEPTH = 3
_BYTES_READ = 100
_PREFIX = re.compile(
    rb"""(?: \D* \d\d? (?!\d) )* \D* :   # up to the last colon before a long number, which is an ID
       | [A-Za-z]+ [-_./|#]              # or the first word and its separator
       | \D* (?=\d)                      # or the text before the first digit
    """,
    re.VERBOSE,
)


def prefix_of(key: bytes) -> bytes:
    """Return the longest prefix of a key that others probably share. It may be empty."""
    found = _PREFIX.match(key, 0, _BYTES_READ)
    return found[0] if found else b""


def levels_of(prefix: bytes) -> list[bytes]:
    """Return the groups that a prefix is part of, widest first. For `a:b:`, those are `a:` and `a:b:`."""
    *parts, _ = prefix.split(b":", MAX_DEPTH)
    return [b":".join(parts[: depth + 1]) + b":" for depth in range(len(parts))] or [prefix]
