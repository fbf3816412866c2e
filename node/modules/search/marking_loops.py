# cython: annotation_typing=False
"""Finds words in the text that they came from, tags them, and cuts out the fragments around them.

The cuts are at the same places as in Redis. See `showing/`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.node.modules.search.showing.styles import Summary, Tags
from shoal.node.modules.search.word_loops import split_words

Mark = tuple[int, int, int, int]
"""A word's start and end in the text, its position among the indexed words, and the number of its term."""

MAX_GAP = 8
"""Marked words that are further apart belong to different fragments."""

_WORD_BYTES = 6
"""LEN counts words of this size."""
_SPACES = re.compile(rb"\s+")
_IS_SEPARATOR = bytes([byte in b" \t!\"#$%&'()*+,-./:;<=>?@[]^`{|}~" for byte in range(256)])
_TO_SPACES = bytes.maketrans(b"\t\n\v\f\r", b"     ")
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
    """Return a `Mark` for each word of the text that is among the `terms`, or whose stem is.

    `terms` gives the number of each. A stop word is never marked, and takes no position.

    `words` are all those of the text, if the caller has split it. That takes most of the time, so without
    them the scan skips each word that begins with an ASCII letter or digit that is not among the `initials`
    of the terms, even a stop word. Skipping makes positions inexact. So the `exact_gap` words after each mark
    are never skipped, and any longer gap between two marks stays longer than that.
    """
    data = text
    size = len(text)
    is_letter = _IS_LETTER
    can_be_escaped = _CAN_BE_ESCAPED
    table = _IS_ALPHANUMERIC[:]
    # By a word's first byte: whether the word cannot match. `table` owns the memory.
    is_passed = table
    for byte in initials:
        is_passed[byte] = is_passed[byte & 0xDF] = 0  # the mask gives the upper case
    marks = []
    at = 0
    count = 0
    position = 0
    exact_until = 0
    may_skip = words is None and b"\\" not in text
    while at < size:
        if may_skip and position >= exact_until and at > 0:
            # Advance to the start of a word that may match.
            # Without `and`, this has one branch, which the processor predicts.
            while at < size and not is_letter[data[at]] & ~is_letter[data[at - 1]] & ~is_passed[data[at]]:
                at += 1
        start = at
        while at < size:
            if is_letter[data[at]]:
                at += 1
            elif data[at] == 0x5C and at + 1 < size and can_be_escaped[data[at + 1]]:  # a backslash
                at += 2
            else:
                break
        if at > start:
            count += 1
            position += 1
            may_match = words is not None or not is_passed[data[start]]
            if may_match or position <= exact_until:
                word = _word_of(data[start:at]) if words is None else words[count - 1]
                if word in stop_words:
                    position -= 1
                elif may_match and word in terms:
                    marks.append((start, at, position, terms[word]))
                    exact_until = position + exact_gap
                elif may_match and stems is not None and (stem := stems[word]) in terms:
                    marks.append((start, at, position, terms[stem]))
                    exact_until = position + exact_gap
        at += 1
    return marks


def _word_of(piece: bytes) -> bytes:
    """Return a word as it is indexed. Most have only small letters, and need no copy."""
    for byte in piece:
        if not ord("a") <= byte <= ord("z"):
            return piece.lower() if piece.isalnum() else split_words(piece)[0]
    return piece


def tagged(text: bytes, start: int, end: int, marks: list[Mark], opening: bytes, closing: bytes) -> bytes:
    """Return `text[start:end]` with each of the marks between an opening and a closing tag."""
    pieces: list[bytes] = []
    for first, beyond, _, _ in marks:
        pieces += _piece(text, start, first), opening, _piece(text, first, beyond), closing
        start = beyond
    pieces.append(_piece(text, start, end))
    return b"".join(pieces)


def _piece(text: bytes, start: int, end: int) -> bytes:
    """Return `text[start:end]`. In C, a pointer is cut without the objects for a slice and its ends."""
    data = text
    return data[start:end] if 0 <= start <= end <= len(text) else text[start:end]


# --- summaries -------------------------------------------------------------------------------------


def beginning(text: bytes, summary: Summary) -> bytes:
    """Return the summary of a text that has no marks: its start, without the last word.

    That word may have been cut. It stays if it is the only one.
    """
    size = _WORD_BYTES * (summary.length * summary.fragments + 1)
    head = _single_spaced(text[:size])
    if end := _run_start(head, 0, len(head), False):
        return head[:end].rstrip()
    return (head if len(text) <= size else _whole_letters(head)).rstrip()


def summarized(
    text: bytes, marks: list[Mark], idfs: list[int], summary: Summary, tags: Tags, has_spaces: bool
) -> bytes:
    """Return the fragments with the most and rarest terms, in the order of the text.

    `idfs` has the IDF of each term. Each fragment is a group of marks with some context, and is followed
    by the separator. `has_spaces` is false for Chinese, which may be cut at any letter.
    """
    groups = _best_groups(marks, idfs, summary.fragments)
    pieces: list[bytes] = []
    lowest = 0
    for number, group in enumerate(groups, 1):
        start, _, first, _ = group[0]
        _, end, last, _ = group[-1]
        # The words that remain for context, after the unmarked ones between the group's marks.
        spare = summary.length - (last - first + 1 - len(group))
        if spare > 0:
            reach = spare // 2 * _WORD_BYTES
            highest = groups[number][0][0] if number < len(groups) else len(text)
            start = _context_start(text, max(start - reach, lowest), start, has_spaces)
            end = _context_end(text, end, min(end + reach, highest), has_spaces)
        lowest = group[-1][1]
        pieces += _single_spaced(tagged(text, start, end, group, tags[0], tags[1])), summary.separator
    return b"".join(pieces)


def _best_groups(marks: list[Mark], idfs: list[int], count: int) -> list[list[Mark]]:
    """Group neighboring marks, and keep the `count` groups with the highest scores."""
    groups: list[list[Mark]] = []
    # Positions start at 1, so the first mark always opens a group.
    last = -MAX_GAP
    for mark in marks:
        if mark[2] - last > MAX_GAP:
            groups.append([])
        groups[-1].append(mark)
        last = mark[2]
    if len(groups) <= count:
        return groups
    ranked = sorted([(-_score(group, idfs), number) for number, group in enumerate(groups)])
    best = sorted([number for _, number in ranked[:count]])
    return [groups[number] for number in best]


def _score(group: list[Mark], idfs: list[int]) -> int:
    """Return the sum of the IDFs of a group's distinct terms."""
    terms = {mark[3] for mark in group}
    return sum([idfs[term] for term in terms])


def _context_start(text: bytes, lowest: int, start: int, has_spaces: bool) -> int:
    """Extend a fragment to the left. The outermost word may be cut, so it is left out."""
    if not has_spaces:
        return start - len(_whole_letters(text[lowest:start]))
    word_end = _run_end(text, lowest, start, False)
    return _run_end(text, word_end, start, True)


def _context_end(text: bytes, end: int, highest: int, has_spaces: bool) -> int:
    """Like `_context_start`, to the right."""
    if not has_spaces:
        return end + len(_whole_letters(text[end:highest]))
    word_start = _run_start(text, end, min(highest + 1, len(text)), False)
    return max(_run_start(text, end, word_start, True), end + 1)


def _run_end(text: bytes, start: int, end: int, of_separators: bool) -> int:
    """Skip the separators, or the other bytes, with which a range begins."""
    while start < end and _IS_SEPARATOR[text[start]] == of_separators:
        start += 1
    return start


def _run_start(text: bytes, start: int, end: int, of_separators: bool) -> int:
    """Like `_run_end`, backwards."""
    while start < end and _IS_SEPARATOR[text[end - 1]] == of_separators:
        end -= 1
    return end


def _whole_letters(text: bytes) -> bytes:
    """Drop the bytes that are not valid UTF-8, such as the rest of a letter that a cut has split."""
    return text.decode(errors="ignore").encode()


def _single_spaced(text: bytes) -> bytes:
    """Replace each run of white space with one space. Most texts need no regular expression for that."""
    text = text.translate(_TO_SPACES)
    return _SPACES.sub(b" ", text) if text.find(b"  ") >= 0 else text
