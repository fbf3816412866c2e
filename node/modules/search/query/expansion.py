"""What a word of a query finds besides itself: its synonyms, its sound and its stem.

In the index, a stem or a sound (a phonetic code) is a term that begins with `STEM_MARK` or `SOUND_MARK`.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from operator import attrgetter

from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.index.text import TextField
from shoal.node.modules.search.index.tokens import (
    MIN_STEMMED_LENGTH,
    SOUND_MARK,
    STEM_MARK,
    sound_term,
    stems_of,
)
from shoal.node.modules.search.options import Options
from shoal.node.modules.search.query.nodes import Fields, Word
from shoal.plugin import CommandError

_IS_STEMMED = attrgetter("is_stemmed")
_SHOWN_MARKS = bytes.maketrans(STEM_MARK + SOUND_MARK, b"+<")


def term_name(term: bytes) -> bytes:
    """Spell a stem or a sound as Redis does."""
    return term.translate(_SHOWN_MARKS)


def _with_stems(word: bytes, language: bytes) -> list[bytes]:
    """Return the terms that a word finds: itself, the words with its stem, and that stem as a word."""
    stems = stems_of(language)
    # `stems[word]` is the cached term for indexing, which is empty for a short word. A query stems that too.
    stem = stems.stem(word) if len(word) < MIN_STEMMED_LENGTH else stems[word][len(STEM_MARK) :] or word
    return [word, STEM_MARK + stem] if stem == word else [word, STEM_MARK + stem, stem]


class Expander:
    """Expands the words of one query, as far as VERBATIM and EXPANDER allow."""

    def __init__(self, index: SearchIndex, options: Options) -> None:
        self._index = index
        self._options = options
        self._kind = None if options.is_verbatim else options.expander
        """The name after EXPANDER: DEFAULT allows all expansions, and None or an unknown name allows none."""

    def fields(self, names: Fields) -> Sequence[TextField]:
        """Return the TEXT fields with these names, or all for None, as far as INFIELDS allows them."""
        fields = self._index.text.fields
        allowed = self._options.in_fields
        if names is None and allowed is None:
            return list(fields.values())
        wanted = fields if names is None else dict.fromkeys(names)
        return [fields[name] for name in wanted if name in fields and (allowed is None or name in allowed)]

    def groups(self, node: Word) -> Collection[bytes]:
        """Return the word's groups of synonyms."""
        return (
            self._index.synonyms.groups_of.get(node.text, ())
            if self._kind in (b"DEFAULT", b"SYNONYM")
            else ()
        )

    def members(self, group: bytes) -> list[bytes]:
        """Return the synonyms that some document has."""
        index = self._index
        return list(filter(index.text.postings.lists.__contains__, index.synonyms.words_of[group]))

    def terms(self, node: Word, fields: Sequence[TextField]) -> list[bytes]:
        """Return the word, and the terms of its sound and its stem."""
        terms = [node.text]
        kind = self._kind
        if not node.text:
            return terms
        if kind in (b"DEFAULT", b"SBSTEM") and any(map(_IS_STEMMED, fields)):
            terms = _with_stems(node.text, self._options.language or self._index.definition.language)
        if (node.is_phonetic or self._index.definition.has_phonetics) and kind in (b"DEFAULT", b"PHONETIC"):
            terms[1:1] = _sounds(node, fields)
        return terms


def _sounds(node: Word, fields: Sequence[TextField]) -> list[bytes]:
    """Return the term of a word's sound if phonetic matching applies to it in these fields.

    Raises an error if the query has `$phonetic`, but none of the fields is PHONETIC.
    """
    has_sounds = any(field.has_sounds for field in fields)
    if not has_sounds and node.is_phonetic is not None:
        raise CommandError("field does not support phonetics")
    if node.is_phonetic is False or not has_sounds:
        return []
    return [term] if (term := sound_term(node.text)) else []
