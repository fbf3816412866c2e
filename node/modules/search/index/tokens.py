"""Splits text into words, and finds their stems. Documents and queries use the same rules."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, lru_cache

MIN_STEMMED_LENGTH = 4
STEM_MARK = b"\2"
"""Starts a stem in the index. No word has a control character, so a stem is never taken for one."""

_MAX_STEMMED_LENGTH = 64
_CACHED_STEMS = 16_384
_CONTROLS = bytes([*range(32), 127])
_SEPARATORS = _CONTROLS + b"!\"#$%&'()*+,-./:;<=>?@[]^`{|}~"
_TO_SPACES = bytes.maketrans(_SEPARATORS, b" " * len(_SEPARATORS))
_ESCAPED_WORD = re.compile(rb"(?:[^ \\%s]|\\[^%s])++" % (re.escape(_SEPARATORS), re.escape(_CONTROLS)))
_ESCAPE = re.compile(rb"\\(.)", re.DOTALL)
_ESCAPED_PUNCTUATION = re.compile(rb"\\([\s!-/:-@\[-`{-~])")
_BACKSLASH = ord("\\")


def lowered(text: bytes) -> bytes:
    if text.isascii():
        return text.lower()
    return text.decode(errors="surrogateescape").lower().encode(errors="surrogateescape")


def unescaped(text: bytes) -> bytes:
    """Remove each backslash that stands before punctuation or a space."""
    return b"".join(_ESCAPED_PUNCTUATION.split(text)) if _BACKSLASH in text else text


def split_words(text: bytes) -> list[bytes]:
    """Return the words in lower case. A backslash makes the next character part of its word."""
    text = lowered(text)
    if _BACKSLASH not in text:
        return text.translate(_TO_SPACES).split()
    return [b"".join(_ESCAPE.split(word)) for word in _ESCAPED_WORD.findall(text)]


@cache
def stemmer(language: bytes) -> Callable[[bytes], bytes]:
    """Return the function that gives a word's stem."""
    import Stemmer

    if language.decode() not in Stemmer.algorithms():
        return lambda word: word
    snowball = Stemmer.Stemmer(language.decode(), 0)

    def stem(word: bytes) -> bytes:
        try:
            return snowball.stemWord(word.decode()).encode() or word
        except UnicodeError:
            return word

    cached = lru_cache(_CACHED_STEMS)(stem)
    return lambda word: cached(word) if len(word) <= _MAX_STEMMED_LENGTH else word


def stem_terms(words: list[bytes], language: bytes) -> list[bytes]:
    """Return the further terms under which the words are indexed: the stems that differ from their word."""
    stem = stemmer(language)
    return [
        STEM_MARK + found
        for word in words
        if len(word) >= MIN_STEMMED_LENGTH and (found := stem(word)) != word
    ]
