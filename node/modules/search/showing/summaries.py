"""Cuts a text down to the fragments around its marked words, at the places where Redis cuts."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from shoal.node.modules.search.index.loops import marking_loops
from shoal.node.modules.search.showing.styles import Summary, Tags

MAX_GAP = 8
"""Marked words that are further apart belong to different fragments."""
WORD_BYTES = 6
"""LEN counts words of this size."""

_SEPARATORS = b" \t!\"#$%&'()*+,-./:;<=>?@[]^`{|}~"
_OTHERS = bytes(range(256)).translate(None, _SEPARATORS)
_SPACES = re.compile(rb"\s+")
_TO_SPACES = bytes.maketrans(b"\t\n\v\f\r", b"     ")


def opening(text: bytes, summary: Summary) -> bytes:
    """Return the start of a text without marks. It lacks the last word, unless that is the only one."""
    size = WORD_BYTES * (summary.length * summary.fragments + 1)
    head = _single_spaced(text[:size])
    whole_letters = head if len(text) <= size else _whole_letters(head)
    return (head.rstrip(_OTHERS) or whole_letters).rstrip()


def fragments(
    text: bytes,
    marks: list[marking_loops.Mark],
    rarities: Sequence[int],
    summary: Summary,
    tags: Tags,
    has_spaces: bool,
) -> Iterator[bytes]:
    """Yield those with the most and rarest terms, in the order of the text."""
    groups, last = list[list[marking_loops.Mark]](), -MAX_GAP
    for mark in marks:
        if mark[2] - last > MAX_GAP:
            groups.append([])
        groups[-1].append(mark)
        last = mark[2]
    if len(groups) > summary.fragments:
        groups.sort(key=lambda group: -sum([rarities[term] for term in {mark[3] for mark in group}]))
        groups = sorted(groups[: summary.fragments])
    lowest = 0
    for number, group in enumerate(groups, 1):
        (start, _, first, _), (_, end, last, _) = group[0], group[-1]
        if (spare := summary.length - (last - first + 1 - len(group))) > 0:
            reach = spare // 2 * WORD_BYTES
            highest = groups[number][0][0] if number < len(groups) else len(text)
            before, beyond = text[max(start - reach, lowest) : start], min(end + reach, highest)
            if has_spaces:  # the outermost word on each side may be cut, so it is left out
                start -= len(before.lstrip(_OTHERS).lstrip(_SEPARATORS))
                end += len(text[end : beyond + 1].rstrip(_OTHERS).rstrip(_SEPARATORS)) or 1
            else:
                start, end = start - len(_whole_letters(before)), end + len(_whole_letters(text[end:beyond]))
        lowest = group[-1][1]
        yield _single_spaced(marking_loops.tagged(text, start, end, group, *tags))


def _whole_letters(text: bytes) -> bytes:
    return text.decode(errors="ignore").encode()


def _single_spaced(text: bytes) -> bytes:
    text = text.translate(_TO_SPACES)
    return _SPACES.sub(b" ", text) if text.find(b"  ") >= 0 else text
