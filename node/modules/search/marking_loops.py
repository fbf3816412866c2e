# cython: annotation_typing=False
"""Finds words in the text that they came from, and puts tags around them. See `showing/`."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.node.modules.search.word_loops import split_words

Mark = tuple[int, int, int, int]
"""A word's start and end in the text, its position among the indexed words, and the number of its term."""

_IS_LETTER = bytes([len(split_words(b"%c" % byte)) for byte in range(256)])
_CAN_BE_ESCAPED = bytes([len(split_words(b"\\%c" % byte)) for byte in range(256)])


def _width(text: bytes, at: int) -> int:
    """Return how many bytes of a word begin here: none at a separator, and two at an escape."""
    byte = text[at]
    if byte != 0x5C or at + 1 == len(text):
        return _IS_LETTER[byte]
    byte = text[at + 1]
    return 2 if _CAN_BE_ESCAPED[byte] else 0


def find_marks(
    text: bytes,
    words: list[bytes],
    stop_words: frozenset[bytes],
    terms: dict[bytes, int],
    stems: Mapping[bytes, bytes] | None,
) -> list[Mark]:
    """`words` are all those of the text. A word is marked if it, or its stem, is among the terms."""
    marks, at, position = [], 0, 0
    for word in words:
        while at < len(text) and not _width(text, at):
            at += 1
        start = at
        while at < len(text) and (width := _width(text, at)):
            at += width
        if word in stop_words:
            continue
        position += 1
        number = terms.get(word)
        if number is None and stems is not None:
            number = terms.get(stems[word])
        if number is not None:
            marks.append((start, at, position, number))
    return marks


def tagged(text: bytes, start: int, end: int, marks: list[Mark], opening: bytes, closing: bytes) -> bytes:
    """Return a part of the text, which has these marks."""
    pieces: list[bytes] = []
    for first, beyond, _, _ in marks:
        pieces += text[start:first], opening, text[first:beyond], closing
        start = beyond
    pieces.append(text[start:end])
    return b"".join(pieces)
