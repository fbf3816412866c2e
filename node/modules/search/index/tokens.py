"""Splits text into words, and finds their stems. Documents and queries use the same rules."""

from __future__ import annotations

import re
from functools import cache

import Stemmer

MIN_STEMMED_LENGTH = 4
STEM_MARK = b"\2"
"""Starts a stem in the index. No word has a control character, so a stem is never taken for one."""

_MAX_STEMMED_LENGTH = 64
_CACHED_STEMS = 50_000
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
    if _BACKSLASH not in text:  # lowered last, because a sigma's form depends on where its word ends
        return lowered(text.translate(_TO_SPACES)).split()
    return [lowered(b"".join(_ESCAPE.split(word))) for word in _ESCAPED_WORD.findall(text)]


class Stems(dict[bytes, bytes]):
    """For a word, the term of its stem, or nothing if the word is its own stem. Recent words are cached."""

    def __init__(self, language: bytes) -> None:
        name = language.decode()
        self._snowball = Stemmer.Stemmer(name, 0) if name in Stemmer.algorithms() else None

    def stem(self, word: bytes) -> bytes:
        if self._snowball is None or len(word) > _MAX_STEMMED_LENGTH:
            return word
        try:
            return self._snowball.stemWord(word.decode()).encode() or word
        except UnicodeError:
            return word

    def __missing__(self, word: bytes) -> bytes:
        if not MIN_STEMMED_LENGTH <= len(word) <= _MAX_STEMMED_LENGTH:
            return b""
        if len(self) >= _CACHED_STEMS:
            self.clear()
        stem = self.stem(word)
        term = self[word] = b"" if stem == word else STEM_MARK + stem
        return term


stems_of = cache(Stems)
