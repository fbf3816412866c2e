# cython: annotation_typing=False
"""Finds words in the text that they came from, and puts tags around them. See `showing/`."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.node.modules.search.word_loops import split_words

Mark = tuple[int, int, int, int]
"""A word's start and end in the text, its position among the indexed words, and the number of its term."""

_IS_LETTER = bytes([len(split_words(b"%c" % byte)) for byte in range(256)])
_IS_ALPHANUMERIC = bytearray([(b"%c" % byte).isalnum() for byte in range(256)])
_CAN_BE_ESCAPED = bytes([len(split_words(b"\\%c" % byte)) for byte in range(256)])


def find_marks(
    text: bytes,
    words: list[bytes] | None,
    stop_words: frozenset[bytes],
    terms: dict[bytes, int],
    stems: Mapping[bytes, bytes] | None,
    initials: bytes,
    exact_gap: int,
) -> list[Mark]:
    """A word is marked if it, or its stem, is among the terms.

    `words` are all those of the text. Making them takes most of the time. Without them, even a stop word is
    passed over if it begins with a letter or digit of ASCII that is not among the `initials`. Such words have
    no exact positions. So the `exact_gap` words after each mark are never passed over, and any longer gap
    between two marks stays longer than that.
    """
    data, size, is_letter, can_be_escaped = text, len(text), _IS_LETTER, _CAN_BE_ESCAPED
    table = _IS_ALPHANUMERIC[:]
    is_passed = table
    for byte in initials:
        is_passed[byte] = is_passed[byte & 0xDF] = 0  # in both cases
    marks, at, count, position = [], 0, 0, 0
    exact_until = 0
    may_skip = words is None and b"\\" not in text
    while at < size:
        if may_skip and position >= exact_until and at > 0:
            # Without `and`, this has one branch, which the processor predicts.
            while at < size and not is_letter[data[at]] & ~is_letter[data[at - 1]] & ~is_passed[data[at]]:
                at += 1
        start = at
        while at < size:
            if is_letter[data[at]]:
                at += 1
            elif data[at] == 0x5C and at + 1 < size and can_be_escaped[data[at + 1]]:
                at += 2
            else:
                break
        if at > start:
            count += 1
            position += 1
            if words is not None or position <= exact_until or not is_passed[data[start]]:
                word = _word_of(text[start:at]) if words is None else words[count - 1]
                if word in stop_words:
                    position -= 1
                elif word in terms:
                    marks.append((start, at, position, terms[word]))
                    exact_until = position + exact_gap
                elif stems is not None and (stem := stems[word]) in terms:
                    marks.append((start, at, position, terms[stem]))
                    exact_until = position + exact_gap
        at += 1
    return marks


def _word_of(piece: bytes) -> bytes:
    return piece.lower() if piece.isalnum() else split_words(piece)[0]


def tagged(text: bytes, start: int, end: int, marks: list[Mark], opening: bytes, closing: bytes) -> bytes:
    """Return a part of the text, which has these marks."""
    pieces: list[bytes] = []
    for first, beyond, _, _ in marks:
        pieces += text[start:first], opening, text[first:beyond], closing
        start = beyond
    pieces.append(text[start:end])
    return b"".join(pieces)
