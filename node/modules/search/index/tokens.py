"""Splits text into words, and finds their stems and sounds. Documents and queries use the same rules."""

from __future__ import annotations

import re
from functools import cache, lru_cache

from shoal.node.modules.search.index import metaphone
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.packages import optional_package
from shoal.node.modules.search.stemmers import stemmer_for

MIN_STEMMED_LENGTH = 4
STEM_MARK = b"\2"
"""Starts a stem in the index. No word has a control character, so a stem is never taken for one."""
SOUND_MARK = b"\4"
"""Starts a phonetic code in the index."""

_MIN_SOUNDED_LENGTH = 3
_MAX_SOUNDED_LENGTH = 64
_SOUND_LENGTH = 4
_MAX_STEMMED_LENGTH = 64
_CACHED_STEMS = 50_000
_ESCAPED_PUNCTUATION = re.compile(rb"\\([\s!-/:-@\[-`{-~])")
_TO_ASCII = bytes(byte if 0 < byte < 128 else ord("?") for byte in range(256))
_BACKSLASH = ord("\\")

lowered = word_loops.lowered
split_words = word_loops.split_words


def folded(text: bytes) -> bytes:
    """Return a sort key. Unlike `lowered`, this turns a sharp s into ss, and has only one sigma."""
    if text.isascii():
        return text.lower()
    return text.decode(errors="surrogateescape").casefold().encode(errors="surrogateescape")


def is_word(term: bytes) -> bool:
    """Return whether a term is a word. Other terms, such as stems, start with a control character."""
    return term >= b" "


def unescaped(text: bytes) -> bytes:
    """Remove each backslash that stands before punctuation or a space."""
    return b"".join(_ESCAPED_PUNCTUATION.split(text)) if _BACKSLASH in text else text


class Stems(dict[bytes, bytes]):
    """For a word, the term of its stem, or nothing if the word is its own stem. Recent words are cached."""

    def __init__(self, language: bytes) -> None:
        self._snowball = stemmer_for(language.decode())

    def stem(self, word: bytes) -> bytes:
        """Return the word's Snowball stem, or the word itself if it cannot be stemmed."""
        if self._snowball is None or len(word) > _MAX_STEMMED_LENGTH:
            return word
        try:
            return self._snowball(word.decode()).encode() or word
        except UnicodeError:
            return word

    def __missing__(self, word: bytes) -> bytes:
        """Compute and cache the term of a word's stem. A full cache is emptied first."""
        if len(word) > _MAX_STEMMED_LENGTH:
            return b""
        if len(self) >= _CACHED_STEMS:
            self.clear()
        stem = self.stem(word) if len(word) >= MIN_STEMMED_LENGTH else word
        term = self[word] = b"" if stem == word else STEM_MARK + stem
        return term


stems_of = cache(Stems)


def sound_term(word: bytes) -> bytes:
    """Return the term of a word's primary Double Metaphone code, or nothing if it has none."""
    return _sound_term(word[:_MAX_SOUNDED_LENGTH])


@lru_cache(_CACHED_STEMS)
def _sound_term(word: bytes) -> bytes:
    text = word.translate(_TO_ASCII).decode()
    compiled = optional_package("doublemetaphone")
    code: str = compiled.doublemetaphone(text)[0] if compiled else metaphone.primary_code(text)
    return SOUND_MARK + code[:_SOUND_LENGTH].encode() if code else b""


def indexed_sound(word: bytes) -> bytes:
    """Return the term of the sound under which a word is indexed, or nothing if the word is too short."""
    return sound_term(word) if len(word) >= _MIN_SOUNDED_LENGTH else b""
