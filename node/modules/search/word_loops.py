# cython: annotation_typing=False
"""Splits the fields of a document into words and tags, and counts them. See `index/text.py`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

MAX_FREQUENCY = 0xFFFF
BETWEEN_WORDS = b"\0"
BETWEEN_VALUES = b"\1"
"""A word of its own, which keeps a phrase within one element of a JSON array."""

_CONTROLS = bytes([*range(32), 127])
_SEPARATORS = _CONTROLS + b"!\"#$%&'()*+,-./:;<=>?@[]^`{|}~"
_TO_SPACES = bytes.maketrans(_SEPARATORS, b" " * len(_SEPARATORS))
_ESCAPED_WORD = re.compile(rb"(?:[^ \\%s]|\\[^%s])++" % (re.escape(_SEPARATORS), re.escape(_CONTROLS)))
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)
_BACKSLASH = ord("\\")


def lowered(text: bytes) -> bytes:
    """Return UTF-8 text in lower case. Invalid bytes stay as they are."""
    if text.isascii():
        return text.lower()
    return text.decode(errors="surrogateescape").lower().encode(errors="surrogateescape")


def split_words(text: bytes) -> list[bytes]:
    """Return the words in lower case. A backslash makes the next character part of its word."""
    if _BACKSLASH not in text:  # lowered last, because a sigma's form depends on where its word ends
        return lowered(text.translate(_TO_SPACES)).split()
    return [lowered(b"".join(_ESCAPE.split(word))) for word in _ESCAPED_WORD.findall(text)]


def joined(words: Sequence[bytes]) -> bytes:
    """Join words with a separator before and after each, so that a substring search finds whole words."""
    return BETWEEN_WORDS.join([b"", *words, b""])


def joined_words(texts: Sequence[bytes], stop_words: frozenset[bytes], keeps_empty: bool) -> bytes | None:
    """Return the words of a field's values as one `joined` string without stop words, or None if empty.

    With `keeps_empty`, an empty value counts as an empty word.
    """
    words: list[bytes] = []
    for text in texts:
        if words:
            words.append(BETWEEN_VALUES)
        words += [word for word in split_words(text) if word not in stop_words]
        if not text and keeps_empty:
            words.append(b"")
    return joined(words) if words else None


def words_of(text: bytes) -> list[bytes]:
    """Return the words in a result of `joined_words`, without the markers between its values."""
    words = text[1:-1].split(BETWEEN_WORDS)
    return [word for word in words if word != BETWEEN_VALUES] if BETWEEN_VALUES[0] in text else words


def have_phrase(texts: Sequence[bytes | None], ids: list[int], phrase: bytes) -> list[bool]:
    """Return whether each document's text contains the phrase. Both are `joined`, and `texts` are by id."""
    found = []
    for id_ in ids:
        text = texts[id_]
        found.append(text is not None and text.find(phrase) >= 0)
    return found


def are_among(text: bytes, starts: list[int], ends: list[int], words: set[bytes]) -> bytearray:
    """Return 1 for each part of the text that is one of the words, and 0 for the others."""
    found = bytearray(len(starts))
    for number in range(len(starts)):
        start = starts[number]
        end = ends[number]
        found[number] = text[start:end] in words
    return found


def distinct_tags(
    texts: Sequence[bytes], separator: bytes | None, keeps_case: bool, keeps_empty: bool
) -> bytes | tuple[bytes, ...] | None:
    """Split a field's values into tags, and return the distinct ones.

    The result is None for no tags, the tag itself for one, and otherwise a tuple.
    """
    tags: dict[bytes, None] = {}
    for text in texts:
        for tag in [each.strip() for each in text.split(separator)] if separator else [text]:
            if tag or keeps_empty:
                tags[tag if keeps_case else lowered(tag)] = None
    found = tuple(tags)
    return found[0] if len(found) == 1 else found or None


def stem_terms(words: list[bytes], stems: Mapping[bytes, bytes]) -> list[bytes]:
    """Return the index term of each word's stem. `stems` has an empty one for a word that is its own stem."""
    return [term for term in [stems[word] for word in words] if term]


def count_terms(entries: dict[bytes, int], terms: list[bytes], bits: int, weight: int, top: int) -> int:
    """Count each occurrence of a term in a document's `entries`.

    An entry is a posting, packed into an integer. This sets `bits` in it, which are the document's id and the
    field's bit. It adds `weight` to the frequency in the low 16 bits, unless that would overflow.

    `top` is the document's highest frequency so far, by which TFIDF divides its score. Returns the new one,
    which is at least `weight`.
    """
    first = bits | weight
    top = max(top, weight)
    for term in terms:
        if term not in entries:
            entries[term] = first
            continue
        entry = entries[term]
        if (entry & MAX_FREQUENCY) + weight <= MAX_FREQUENCY:
            entry += weight
            top = max(top, entry & MAX_FREQUENCY)
        entries[term] = entry | bits
    return top


def split_parameters(words: tuple[bytes, ...]) -> tuple[tuple[bytes, ...], dict[bytes, bytes]]:
    """Return a query's options without the arguments of the first PARAMS, and those as a dict.

    The word PARAMS stays. Unless its arguments are few and well-formed, the result is the unchanged options
    and an empty dict, so that the full parser deals with them.
    """
    for at in range(1, len(words)):
        if words[at - 1] != b"PARAMS":
            continue
        count = int(words[at]) if len(words[at]) < 5 and words[at].isdigit() else 0
        end = min(at + 1 + count, len(words))
        parameters = {}
        for place in range(at + 2, end, 2):
            parameters[words[place - 1]] = words[place]
        # The count must be even, all its words present, and no name repeated.
        if 0 < count == 2 * len(parameters):
            return words[:at] + words[end:], parameters
        break
    return words, {}


def short_pairs(parameters: Mapping[bytes, bytes], most: int) -> tuple[tuple[bytes, bytes], ...]:
    """Return the parameters whose name and value have at most `most` bytes together, as a cache key."""
    return tuple([(name, value) for name, value in parameters.items() if len(name) + len(value) <= most])
