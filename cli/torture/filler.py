"""The keys that keep a node at `maxmemory`. No I/O.

Only they have an expiry. So a `volatile-*` policy evicts them, and never the lists whose history is checked.
"""

from __future__ import annotations

from itertools import count
from random import Random

MAX_EVICTED_SHARE = 1.2
"""A node may evict this many bytes for each byte that is written to it."""

_TTL_SECONDS = b"1000000"


class Filler:
    def __init__(self, random: Random, value_bytes: int) -> None:
        self._value = random.randbytes(value_bytes)  # a snapshot cannot compress it
        self._numbers = count()

    def command(self, tag: bytes) -> tuple[bytes, ...]:
        """A write of a new key in the slot of `tag`."""
        return b"SET", b"{%s}filler:%d" % (tag, next(self._numbers)), self._value, b"EX", _TTL_SECONDS
