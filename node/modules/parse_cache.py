"""An application sends the same few options again and again, so they are parsed once."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")

MAX_ENTRIES, MAX_WORDS, MAX_BYTES = 256, 100, 1024


class ParseCache(dict[tuple[bytes, ...], T]):
    """`cache[words]` is `parse(words)`, which must depend on nothing else. Requests share the result."""

    def __init__(self, parse: Callable[[tuple[bytes, ...]], T], max_entries: int = MAX_ENTRIES) -> None:
        self._parse = parse
        self._max_entries = max_entries

    def __missing__(self, words: tuple[bytes, ...]) -> T:
        result = self._parse(words)
        if len(words) <= MAX_WORDS and sum(map(len, words)) <= MAX_BYTES:
            if len(self) >= self._max_entries:
                del self[next(iter(self))]
            self[words] = result
        return result
