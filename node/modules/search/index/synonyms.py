"""The synonyms of an index. Queries look them up, so that a change needs no pass over the documents."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator
from struct import Struct

from xxhash import xxh3_64_intdigest

_BUCKETS = 64
_DIGESTS = Struct(f"<{_BUCKETS}Q")
_PAIR_BYTES = 110
_NAME_BYTES = 250


class Synonyms:
    """Pairs of a group and a word. The inner dicts are ordered sets."""

    def __init__(self) -> None:
        self.clear()

    def clear(self) -> None:
        """Remove all synonyms."""
        self.groups_of: dict[bytes, dict[bytes, None]] = {}
        self.words_of: dict[bytes, dict[bytes, None]] = {}
        self.count = self.memory = 0
        self._buckets: dict[int, list[bytes]] = {}
        """Alternating groups and words, by the hash of the pair."""
        self._digests = array("Q", [0] * _BUCKETS)
        """By bucket: the XOR of the hashes of its pairs. Shards compare these to find what they lack."""

    def add(self, group: bytes, words: Iterable[bytes]) -> list[bytes]:
        """Add words to a group. Returns those that were not in it yet."""
        seed = xxh3_64_intdigest(group)
        new = self.new_among(group, words)
        for word in new:
            new_names = (word not in self.groups_of) + (group not in self.words_of)
            # The pair goes into both directions of the mapping.
            self.groups_of.setdefault(word, {})[group] = self.words_of.setdefault(group, {})[word] = None
            self.count += 1
            self.memory += _PAIR_BYTES + len(word) + len(group) + new_names * _NAME_BYTES
            pair_hash = xxh3_64_intdigest(word, seed)
            self._buckets.setdefault(pair_hash % _BUCKETS, []).extend((group, word))
            self._digests[pair_hash % _BUCKETS] ^= pair_hash
        return new

    def new_among(self, group: bytes, words: Iterable[bytes]) -> list[bytes]:
        known = self.words_of.get(group, ())
        return [word for word in dict.fromkeys(words) if word not in known]

    @property
    def fingerprint(self) -> bytes:
        """A digest of each bucket. It does not depend on the order in which the pairs came."""
        return _DIGESTS.pack(*self._digests) if self.count else b""

    def differing(self, fingerprint: bytes) -> dict[int, list[bytes]]:
        """Return the buckets in which another copy differs."""
        other = _DIGESTS.unpack(fingerprint or bytes(_DIGESTS.size))
        return {n: bucket for n, bucket in self._buckets.items() if other[n] != self._digests[n]}

    def commands(self, index: bytes) -> Iterator[tuple[bytes, ...]]:
        """Yield an FT.SYNUPDATE for each group, which together recreate the synonyms of this index."""
        return (update_command(index, group, list(words)) for group, words in self.words_of.items())


def update_command(index: bytes, group: bytes, words: list[bytes]) -> tuple[bytes, ...]:
    """Return the FT.SYNUPDATE command that adds these words to a group."""
    option = [b"SKIPINITIALSCAN"] if words[0] == b"skipinitialscan" else []  # or the word would be the option
    return b"FT.SYNUPDATE", index, group, *option, *words
