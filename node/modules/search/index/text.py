"""The index of all TEXT fields.

An entry of a term has the document's id, a bit for each field that has the term, and its weighted frequency.
Entries have no positions. Instead, the index keeps the words of each field in order, as one string. That
string tells which entries to remove when the document changes, and a phrase is simply a part of it.
"""

from __future__ import annotations

import numpy as np

from shoal.node.modules.search.documents import Document
from shoal.node.modules.search.extras import has_libraries
from shoal.node.modules.search.index.chinese import is_segmented, segmented
from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.index.parts import BYTES_OVERHEAD, grow_list, grown
from shoal.node.modules.search.index.postings import Postings
from shoal.node.modules.search.index.tokens import SOUND_MARK, STEM_MARK, indexed_sound, stems_of
from shoal.node.modules.search.schema.definition import LANGUAGES, Definition, Field

ID_SHIFT = 32
FIELD_SHIFT = 16
FIELD_BITS = 16
"""Further fields share these bits. A query for one of them then checks the words."""
MAX_FREQUENCY = word_loops.MAX_FREQUENCY
BETWEEN_WORDS, BETWEEN_VALUES = word_loops.BETWEEN_WORDS, word_loops.BETWEEN_VALUES

_IRREGULAR_BYTES, _DOCUMENT_BYTES, _TEXT_BYTES = 150, 24, 8 + BYTES_OVERHEAD
_SOUND_BYTES = 110

Content = tuple[bytes, list[bytes | None]]
"""A document's language, and the words of each field."""


class TextField:
    def __init__(self, field: Field, number: int) -> None:
        self.field = field
        self.bit = 1 << (FIELD_SHIFT + number % FIELD_BITS)
        self.weight = min(max(1, int(field.weight)), MAX_FREQUENCY)
        self.stem_weight = max(1, self.weight // 5)
        self.is_stemmed = b"NOSTEM" not in field.flags
        self.has_sounds = b"PHONETIC" in field.flags and has_libraries(field)
        self.keeps_empty = b"INDEXEMPTY" in field.flags
        self.words: list[bytes | None] = []
        """By id, as `joined_words` returns them."""


class WordPostings(Postings):
    """Also knows the words that have a stem. Most start with it, so only the others are listed."""

    def __init__(self, language: bytes) -> None:
        super().__init__(ID_SHIFT)
        self._language = language
        self._irregular: dict[bytes, tuple[bytes, ...]] = {}

    def forms(self, stem_term: bytes) -> list[bytes]:
        stems, regular = stems_of(self._language), self.starting_with(stem_term.removeprefix(STEM_MARK))
        return [word for word in regular if stems[word] == stem_term] + [*self._irregular.get(stem_term, ())]

    def term_changed(self, term: bytes, sign: int) -> None:
        if term.startswith(SOUND_MARK):  # not among `terms`, so that no pattern finds it
            self._term_bytes += sign * _SOUND_BYTES
            return
        super().term_changed(term, sign)
        stem = b"" if term.startswith(STEM_MARK) else stems_of(self._language)[term]
        if not term.startswith(stem[1:]):
            others = tuple(word for word in self._irregular.pop(stem, ()) if word != term)
            if words := others + (term,) * (sign > 0):
                self._irregular[stem] = words
            self._term_bytes += sign * _IRREGULAR_BYTES


class TextIndex:
    def __init__(self, definition: Definition) -> None:
        self._definition = definition
        self.fields: dict[bytes, TextField] = {}
        self.postings = WordPostings(definition.language)
        self.has_one_language = definition.language_field is None
        self.languages: list[bytes | None] = []
        self.lengths = np.empty(0, np.float64)
        """By id: the sum of the frequencies of its words."""
        self.top_frequencies = np.empty(0, np.float64)
        self.total_length = 0
        self._word_bytes = 0
        self.memory = 0

    def add_field(self, field: Field) -> None:
        self.fields[field.name] = TextField(field, len(self.fields))

    def redefine(self, definition: Definition) -> None:
        self._definition, self.has_one_language = definition, definition.language_field is None

    def read(self, document: Document) -> Content | None:
        definition = self._definition
        language = definition.language
        if definition.language_field is not None:
            named = document.first(definition.language_field)
            if isinstance(named, bytes) and named.lower() in LANGUAGES:
                language = LANGUAGES[LANGUAGES.index(named.lower())]  # shared by all documents
        texts, is_chinese = [], is_segmented(language)
        for field in self.fields.values():
            strings = document.strings(field.field)
            if is_chinese:
                strings = list(map(segmented, strings))
            texts.append(word_loops.joined_words(strings, definition.stop_words, field.keeps_empty))
        return (language, texts) if any(texts) else None

    def put(self, id_: int, content: Content | None) -> bool:
        fields, old_language = self.fields.values(), self.languages[id_]
        old = None if old_language is None else (old_language, [field.words[id_] for field in fields])
        if old == content:
            return False
        added, length, top_frequency, size = self._entries(id_, content) if content else ({}, 0, 0, 0)
        self.total_length += length
        self._word_bytes += size
        if old:
            self._remove(id_, old, added)
        self.postings.add(added)
        self.languages[id_] = content[0] if content else None
        for number, field in enumerate(fields):
            field.words[id_] = content[1][number] if content else None
        self.lengths[id_], self.top_frequencies[id_] = length, top_frequency
        self.memory = self._word_bytes + self.postings.memory
        return True

    def _remove(self, id_: int, old: Content, added: dict[bytes, int]) -> None:
        """Entries that would be added again stay, and are taken out of `added`."""
        removed, length, _, size = self._entries(id_, old)
        for term in removed.keys() & added:
            if removed[term] == added[term]:
                del removed[term], added[term]
        self.postings.remove(id_, removed)
        self.total_length -= length
        self._word_bytes -= size

    def _entries(self, id_: int, content: Content) -> tuple[dict[bytes, int], int, int, int]:
        """Return a document's entries, its length, its highest frequency, and the memory of its words."""
        entries: dict[bytes, int] = {}
        (language, texts), length, top, size = content, 0, 0, _DOCUMENT_BYTES
        for number, field in enumerate(self.fields.values()):
            if (text := texts[number]) is None:
                continue
            words, bits = word_loops.words_of(text), id_ << ID_SHIFT | field.bit
            length += len(words) * field.weight
            size += _TEXT_BYTES + len(text)
            top = word_loops.count_terms(entries, words, bits, field.weight, top)
            if field.is_stemmed:
                stems = word_loops.stem_terms(words, stems_of(language))
                top = word_loops.count_terms(entries, stems, bits, field.stem_weight, top)
            if field.has_sounds:
                sounds = list(filter(None, map(indexed_sound, words)))
                top = word_loops.count_terms(entries, sounds, bits, field.weight, top)
        return entries, length, top, size

    def containers(self) -> list[object]:
        return [self.postings.lists, self.postings.terms, *(field.words for field in self.fields.values())]

    def grow(self, capacity: int) -> None:
        grow_list(self.languages, capacity)
        for field in self.fields.values():
            grow_list(field.words, capacity)
        self.lengths = grown(self.lengths, capacity)
        self.top_frequencies = grown(self.top_frequencies, capacity)
