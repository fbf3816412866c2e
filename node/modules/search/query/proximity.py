"""Decides whether words stand close enough together, for SLOP and INORDER.

The index has the words of each document as one string. These strings are joined for many documents, and
searched with numpy. A *spot* is the number of a document and a position in it, as one integer.

In such a string, `BETWEEN_WORDS` stands before and after each word, and the word `BETWEEN_VALUES` separates
the elements of a JSON array. A term with `STEM_MARK` or `SOUND_MARK` stands for a stem or a phonetic code.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set

import numpy as np

from shoal.node.modules.search.index.loops import word_loops
from shoal.node.modules.search.index.parts import NO_IDS, Ids, Mask
from shoal.node.modules.search.index.text import BETWEEN_VALUES, BETWEEN_WORDS, TextField, TextIndex
from shoal.node.modules.search.index.tokens import SOUND_MARK, STEM_MARK, indexed_sound, stems_of

MAX_JOINED_BYTES = 1 << 20

_SLOP_BETWEEN_VALUES = 99
_AFTER_DOCUMENT = b"\3"
"""A word of its own, like `BETWEEN_VALUES`."""
_POSITION_BITS = 42
_MAX_DISTANCE = 1 << (_POSITION_BITS - 1)

_Forms = Callable[[bytes], list[bytes]]
"""Returns the words that have a stem, or a sound."""


class _Words:
    """Any of these may stand at one place of the query."""

    def __init__(self, words: set[bytes]) -> None:
        self.words = words
        self.initials = np.zeros(256, np.bool_)
        """By byte: whether a word begins with it. That rules out most words before they are compared."""
        self.initials[[(word or BETWEEN_WORDS)[0] for word in words]] = True


class _Text:
    """One field of several documents, as one string. Its words are numbered through all documents."""

    def __init__(self, texts: list[bytes]) -> None:
        self._data = data = _AFTER_DOCUMENT.join([*texts, BETWEEN_WORDS])
        letters = np.frombuffer(data, np.uint8)
        self._starts = (letters == BETWEEN_WORDS[0]).nonzero()[0] + 1
        """By a word's number: its offset in `_data`."""
        self._initials = letters.take(self._starts[:-1])
        self._gaps = (self._initials == BETWEEN_VALUES[0]).nonzero()[0]
        """The numbers of the markers between the values of a JSON array."""
        self._ends = (self._initials == _AFTER_DOCUMENT[0]).nonzero()[0]
        """The numbers of the markers after each document."""
        ends = self._positions(self._ends)
        self._firsts = np.concatenate(([0], ends[:-1] + 1))
        """By document: the position of its first word."""
        self.lengths = ends - self._firsts

    def _positions(self, numbers: Ids) -> Ids:
        """Convert the numbers of words to positions, which jump ahead at each gap between two values."""
        if not len(self._gaps):
            return numbers
        gaps: Ids = self._gaps.searchsorted(numbers)
        return numbers + gaps * (_SLOP_BETWEEN_VALUES - 1)

    def find(self, wanted: _Words, origins: Ids) -> Ids:
        """Return the spots of the wanted words, in order.

        `origins` has the spot at which each document's field starts.
        """
        numbers = wanted.initials.take(self._initials).nonzero()[0]
        starts = self._starts[numbers].tolist()
        ends = (self._starts[numbers + 1] - 1).tolist()
        is_wanted = word_loops.are_among(self._data, starts, ends, wanted.words)
        numbers = numbers[np.frombuffer(is_wanted, np.bool_)]
        shifts: Ids = (origins - self._firsts)[self._ends.searchsorted(numbers)]
        return self._positions(numbers) + shifts


class Proximity:
    """Tests whether a document has a term of each place, with at most `slop` other words among them.

    A *place* is a position in the query, with the terms that may stand there. As in Redis, a field goes on
    where the one before it ends.
    """

    def __init__(
        self,
        index: TextIndex,
        fields: Sequence[TextField],
        places: Sequence[Set[bytes]],
        slop: float,
        in_order: bool,
        check: Callable[[], None],
    ) -> None:
        self._index = index
        self._fields = fields
        self._places = places
        self._check = check
        self._widest = int(min(slop + len(places) - 1, _MAX_DISTANCE))
        """The greatest distance between the first and the last word of a match."""
        self._in_order = in_order
        self._words: dict[tuple[int, bool, bool], _Words] = {}
        """By the number of the place, and by whether the field has stems and sounds."""
        self._has_sounds = any(field.has_sounds for field in fields)

    def test(self, ids: list[int]) -> Mask:
        """Return for each document whether its words are close enough. Each language is tested by itself."""
        index = self._index
        if index.has_one_language:
            return self._test(ids, None)
        mask = np.zeros(len(ids), np.bool_)
        languages = [index.languages[id_] for id_ in ids]
        for language in set(languages) - {None}:
            numbers = [number for number, each in enumerate(languages) if each == language]
            mask[numbers] = self._test([ids[number] for number in numbers], language)
        return mask

    def _test(self, ids: list[int], language: bytes | None) -> Mask:
        """Do the work of `test` for documents of one language, in halves if their text is very long.

        Without a language, all have the index's, whose postings know the words for each stem. Otherwise those
        are collected from the texts.
        """
        self._check()
        columns = [[field.words[id_] or BETWEEN_WORDS for id_ in ids] for field in self._fields]
        if len(ids) > 1 and sum([sum(map(len, column)) for column in columns]) > MAX_JOINED_BYTES:
            halves = ids[: len(ids) // 2], ids[len(ids) // 2 :]
            return np.concatenate([self._test(half, language) for half in halves])
        texts = []
        origins = np.arange(len(ids)) << _POSITION_BITS
        for column in columns:
            texts.append((text := _Text(column), origins))
            origins = origins + text.lengths
        forms = (
            self._index.postings.forms
            if language is None
            else _forms_among(columns, stems_of(language).__getitem__)
        )
        sounding = _forms_among(columns if self._has_sounds else [], indexed_sound)
        # Such forms come from the texts of one batch, so those of an earlier batch do not apply.
        if language is not None or self._has_sounds:
            self._words.clear()

        def spots(place: int) -> Ids:
            """Return the spots at which the words of a place stand, in all fields and in order."""
            self._check()
            found = [
                text.find(self._wanted(place, field, forms, sounding), first)
                for field, (text, first) in zip(self._fields, texts, strict=True)
            ]
            return found[0] if len(found) == 1 else np.sort(np.concatenate([NO_IDS, *found]))

        mask = np.zeros(len(ids), np.bool_)
        mask[self._close_starts(spots) >> _POSITION_BITS] = True
        return mask

    def _wanted(self, place: int, field: TextField, forms: _Forms, sounding: _Forms) -> _Words:
        """Return the words that satisfy a place in a field: its terms, and words with its stem or sound."""
        key = place, field.is_stemmed, field.has_sounds
        if key not in self._words:
            words: set[bytes] = set()
            for term in self._places[place]:
                if term.startswith(SOUND_MARK):
                    words.update(sounding(term) if field.has_sounds else ())
                elif not term.startswith(STEM_MARK):
                    words.add(term)
                elif field.is_stemmed:
                    self._check()
                    words.update(forms(term))
            self._words[key] = _Words(words - {BETWEEN_VALUES, _AFTER_DOCUMENT})
        return self._words[key]

    def _close_starts(self, spots: Callable[[int], Ids]) -> Ids:
        """Return the first spot of each match.

        In order, a match starts with the first place. Otherwise it has a spot of the first place near its
        start, so only the spots near those are kept, and any of them may be the start.
        """
        starts = ends = first = spots(0)
        others = map(spots, range(1, len(self._places)))
        if self._in_order:
            for each in others:
                ends = _following(each, ends + 1)
                is_close = ends - starts <= self._widest
                starts = starts[is_close]
                ends = ends[is_close]
            return starts
        near = [
            first,
            *(each[_following(first, each - self._widest) - each <= self._widest] for each in others),
        ]
        starts = np.concatenate(near)
        for each in near:
            self._check()
            starts = starts[_following(each, starts) - starts <= self._widest]
        if len(near) == 1:
            return starts
        has_second = np.zeros(len(starts), np.bool_)  # as in Redis, one word alone is not close to itself
        for each in near:
            self._check()
            has_second |= _following(each, starts + 1) - starts <= self._widest
        return starts[has_second]


def _following(spots: Ids, lowest: Ids) -> Ids:
    """Return the first spot from each of `lowest` on, or one that is far beyond all."""
    found: Ids = np.append(spots, 1 << 62)[spots.searchsorted(lowest)]
    return found


def _forms_among(columns: list[list[bytes]], term_of: Callable[[bytes], bytes]) -> _Forms:
    """Return a function that gives those words of the texts which `term_of` maps to some term."""
    forms: dict[bytes, list[bytes]] = {}
    for word in set(b"".join(map(b"".join, columns)).split(BETWEEN_WORDS)):
        forms.setdefault(term_of(word), []).append(word)
    return lambda term: forms.get(term, [])
