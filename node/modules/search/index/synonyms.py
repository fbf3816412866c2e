"""The synonyms of an index. Queries look them up, so that a change needs no pass over the documents."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from xxhash import xxh3_64_intdigest

_PAIR_BYTES, _NAME_BYTES = 90, 250


class Synonyms:
    """Pairs of a group and a word. The inner dicts are ordered sets."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        self.groups_of: dict[bytes, dict[bytes, None]] = {}
        self.words_of: dict[bytes, dict[bytes, None]] = {}
        self.count = self.memory = 0
        self.fingerprint = 0
        """It does not depend on the order in which the pairs came."""

    def add(self, group: bytes, words: Iterable[bytes]) -> list[bytes]:
        """Returns the new words."""
        seed, new = xxh3_64_intdigest(group), self.new_among(group, words)
        for word in new:
            new_names = (word not in self.groups_of) + (group not in self.words_of)
            self.groups_of.setdefault(word, {})[group] = self.words_of.setdefault(group, {})[word] = None
            self.count += 1
            self.memory += _PAIR_BYTES + len(word) + len(group) + new_names * _NAME_BYTES
            self.fingerprint ^= xxh3_64_intdigest(word, seed) >> 1
        return new

    def new_among(self, group: bytes, words: Iterable[bytes]) -> list[bytes]:
        known = self.words_of.get(group, ())
        return [word for word in dict.fromkeys(words) if word not in known]

    def commands(self, index: bytes) -> Iterator[tuple[bytes, ...]]:
        return (update_command(index, group, list(words)) for group, words in self.words_of.items())


def update_command(index: bytes, group: bytes, words: list[bytes]) -> tuple[bytes, ...]:
    option = [b"SKIPINITIALSCAN"] if words[0] == b"skipinitialscan" else []  # or the word would be the option
    return b"FT.SYNUPDATE", index, group, *option, *words
