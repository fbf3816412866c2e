"""A cache of parsed options, since an application sends the same few again and again."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

MAX_ENTRIES = 256
MAX_WORDS = 100
MAX_BYTES = 1024


class ParseCache(dict[tuple[bytes, ...], T]):
    """`cache[words]` is `parse(words)`, which must depend on nothing else. Requests share the result."""

    def __init__(self, parse: Callable[[tuple[bytes, ...]], T], max_entries: int = MAX_ENTRIES) -> None:
        self._parse = parse
        self._max_entries = max_entries

    def __missing__(self, words: tuple[bytes, ...]) -> T:
        """Parse the words, and keep the result if they are short. A full cache drops its oldest entry."""
        result = self._parse(words)
        if len(words) <= MAX_WORDS and sum(map(len, words)) <= MAX_BYTES:
            if len(self) >= self._max_entries:
                del self[next(iter(self))]
            self[words] = result
        return result
