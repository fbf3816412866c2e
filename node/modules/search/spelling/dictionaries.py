"""The dictionaries of a dataset. They belong to no key, and are saved as Redis saves them."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Self

from sortedcontainers import SortedList

from shoal.node.modules.search.index.loops import suggestion_loops as loops
from shoal.plugin import Item, Items, Loading, ModuleData, data_type

ITSELF = b""
"""This word stands for the dictionary, which exists even without other words."""
WORDS_PER_COMMAND = 1000

_DICTIONARY_BYTES = 700
_WORD_BYTES = 140


class Dictionary:
    """A set of words. `terms` has their case-folded forms in order, for the search for similar ones."""

    __slots__ = ("spellings", "terms")

    def __init__(self) -> None:
        self.spellings: dict[bytes, tuple[bytes, ...]] = {}
        """The words by their term, which has no case."""
        self.terms: SortedList[bytes] = SortedList()

    def words(self) -> list[bytes]:
        return list(chain.from_iterable(self.spellings.values()))


@data_type("scdtype00", version=1)
class Dictionaries(ModuleData):
    follows_keys = skips_other_versions = is_built_in = is_per_database = True

    def __init__(self) -> None:
        self.by_name: dict[bytes, Dictionary] = {}
        self.count = self.size = 0
        """The words, with `ITSELF`, and their bytes."""

    def has(self, name: bytes, word: bytes) -> bool:
        found = self.by_name.get(name)
        return found is not None and (word == ITSELF or word in found.spellings.get(loops.folded(word), ()))

    def add(self, name: bytes, word: bytes) -> bool:
        """Add a word, and the dictionary if it is missing. Returns whether the word is new."""
        if is_new := name not in self.by_name:
            self.by_name[name] = Dictionary()
            self.count += 1
        if word == ITSELF:
            return is_new
        dictionary = self.by_name[name]
        term = loops.folded(word)
        others = dictionary.spellings.get(term, ())
        if word in others:
            return False
        if not others:
            dictionary.terms.add(term)
        dictionary.spellings[term] = (*others, term if term == word else word)  # shares equal bytes
        self.count += 1
        self.size += len(word)
        return True

    def remove(self, name: bytes, word: bytes) -> bool:
        """Remove a word, and return whether it was present. The dictionary stays even if it is then empty."""
        if word == ITSELF or not self.has(name, word):
            return False
        dictionary = self.by_name[name]
        term = loops.folded(word)
        if others := [each for each in dictionary.spellings.pop(term) if each != word]:
            dictionary.spellings[term] = tuple(others)
        else:
            dictionary.terms.remove(term)
        self.count -= 1
        self.size -= len(word)
        return True

    def flushed(self) -> bool:
        """Delete all dictionaries at a flush. Returns whether there were any."""
        had_some = bool(self.by_name)
        self.by_name = {}
        self.count = 0
        self.size = 0
        return had_some

    def held_bytes(self) -> int:
        return _DICTIONARY_BYTES * len(self.by_name) + _WORD_BYTES * self.count + self.size

    def is_empty(self) -> bool:
        return not self.by_name

    def commands(self) -> Iterator[tuple[bytes, ...]]:
        """Yield the FT.DICTADDs that recreate the dictionaries. Adding `ITSELF` creates an empty one."""
        for name, dictionary in self.by_name.items():
            words = dictionary.words() or [ITSELF]
            for start in range(0, len(words), WORDS_PER_COMMAND):
                yield b"FT.DICTADD", name, *words[start : start + WORDS_PER_COMMAND]

    def save(self) -> Iterator[Item]:
        """Yield each dictionary's name, its number of words, and each word with a score."""
        yield len(self.by_name)
        for name, dictionary in self.by_name.items():
            words = dictionary.words()
            yield from (name + b"\0", len(words))
            for word in words:
                yield word + b"\0"
                yield 1.0  # the score in Redis's trie

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        """Read what `save` writes. Each string ends with a zero byte, and the scores are ignored."""
        dictionaries = cls()
        for _ in range((yield from items.unsigned())):
            name = (yield from items.string())[:-1]
            dictionaries.add(name, ITSELF)
            for _ in range((yield from items.unsigned())):
                dictionaries.add(name, (yield from items.string())[:-1])
                yield from items.double()
        return dictionaries


@data_type("scdtype00", version=1)
class _BeforeKeys(ModuleData):
    """Loads the empty record that Redis also writes before the keys, so that it is not logged as skipped."""

    skips_other_versions = is_built_in = True

    def is_empty(self) -> bool:
        return True

    def commands(self) -> Iterator[tuple[bytes, ...]]:
        return iter(())

    def save(self) -> Iterator[Item]:
        return iter(())

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        yield from items.rest()
        return cls()
