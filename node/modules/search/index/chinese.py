"""Chinese has no spaces between its words, so jieba's dictionary finds them."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Callable, Iterator
from itertools import accumulate

from shoal.node.modules.search.extras import CHINESE, library
from shoal.node.modules.search.index.loops import marking_loops

BREAK = b"\0"
"""It separates words, and a backslash cannot escape it."""

_HAN = r"\u3007\u3400-\u9fff\uf900-\ufaff\U00020000-\U000323af"
_PUNCTUATION = (
    r"\xb7\u2010-\u2027\u3000-\u3003\u3008-\u301f\uff01-\uff0f\uff1a-\uff20\uff3b-\uff40\uff5b-\uff65"
    r"\xa5\uffe0-\uffe6"  # signs of currencies
)
_RUNS = rf"([{_HAN}]{{1,4096}})|([{_PUNCTUATION}]+)|([^{_HAN}{_PUNCTUATION}]+)"
"""The limit bounds jieba's memory. It is compiled on first use, which takes several milliseconds."""


def is_segmented(language: bytes | None) -> bool:
    """Return whether texts in this language are cut into words by jieba, which must be installed."""
    return language == CHINESE and library(CHINESE) is not None


def occurs_in(text: bytes) -> bool:
    """Return whether the text has a Chinese character or Chinese punctuation."""
    return re.search(f"[{_HAN}{_PUNCTUATION}]", text.decode(errors="surrogateescape")) is not None


def pieces(text: bytes) -> Iterator[bytes]:
    """Cut a text around each Chinese word. Chinese punctuation becomes as many breaks as it has bytes."""
    for run in re.finditer(_RUNS, text.decode(errors="surrogateescape")):
        letters, punctuation, other = run.groups()
        if letters:  # guesses at unknown words depend on the context, which a query lacks
            yield from map(str.encode, library(CHINESE).cut(letters, hmm=False))
        elif punctuation:
            yield BREAK * len(punctuation.encode())
        else:
            yield other.encode(errors="surrogateescape")


def segmented(text: bytes) -> bytes:
    """Return a text that the rules for other languages split into the right words."""
    return BREAK.join(pieces(text))


def marks_in(text: bytes, find: Callable[[bytes], list[marking_loops.Mark]]) -> list[marking_loops.Mark]:
    """Find marks in the segmented text, and return them with their places in the original.

    A mark is a word to highlight: its start and end in bytes, its position among the words, and its term.
    """
    parts = list(pieces(text))
    ends = list(accumulate(len(part) + 1 for part in parts))
    marks = []
    for start, end, position, term in find(BREAK.join(parts)):
        # Each piece before this mark is followed by one `BREAK` that the original lacks.
        added = bisect_right(ends, start)
        marks.append((start - added, end - added, position, term))
    return marks
