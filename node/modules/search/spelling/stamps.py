"""The stamps by which the shards agree on the words of dictionaries.

How it arises: any primary takes FT.DICTADD and FT.DICTDEL, also while other shards are down.
Why it matters: with one version for a whole dictionary, two clients that add words at once would lose some.
The rule: each word has a stamp, which stays after its deletion, and the greater stamp wins.
Why it ends: a node only replaces a stamp by a greater one, and all nodes forget the same old deletions.

The words are spread over buckets with a digest each, so that a shard gets only those in which it differs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from struct import pack
from typing import Self, TypeAlias

import msgspec
from xxhash import xxh3_64_intdigest

from shoal.plugin import Item, Items, Loading, ModuleData, data_type

SYNC = b"FT._DICTSYNC"
NOW, LATE, FORGET = MODES = b"NOW", b"LATE", b"FORGET"
"""FT._DICTSYNC has a new change, changes that a shard may have missed, or the last stamp before a flush."""
BUCKETS, DELETIONS_PER_BUCKET = 256, 1024
DELETED = 1
"""The lowest bit of a stamp. The others are Unix milliseconds, but above all that the node has seen."""
RETURN_MS = 3000
"""A flushed shard gets the words back no sooner, so that none reappears amid a flush of all shards."""

Key: TypeAlias = tuple[bytes, bytes]
"""A dictionary's name and a word."""
Record: TypeAlias = tuple[Key, int]

_RECORD_BYTES, _NO_STAMP = 200, 1 << 63


def to_words(records: Iterable[Record]) -> list[bytes]:
    return [each for (name, word), stamp in records for each in (name, word, b"%d" % stamp)]


class Bucket:
    __slots__ = ("deletions", "digest", "stamps")

    def __init__(self) -> None:
        self.stamps: dict[Key, int] = {}
        self.digest = self.deletions = 0


@data_type("shoal-ftd")
class Stamps(ModuleData):
    is_optional = is_built_in = True

    def __init__(self) -> None:
        self._clear()
        self.highest = self.next_comparison_ms = self.next_bucket = 0
        self.at_flush = 0
        """`highest` at the last flush. It is not saved: a node that forgets a flush keeps the words."""
        self._is_newly_flushed, self._flush_ends_ms = False, 0

    def _clear(self) -> None:
        self.buckets = [Bucket() for _ in range(BUCKETS)]
        self._crowded: set[Bucket] = set()
        self.word_count = self._size = 0
        self.lowest = _NO_STAMP
        """No stamp is below it."""

    def of(self, key: Key) -> int:
        return self.buckets[_hash(key) % BUCKETS].stamps.get(key, 0)

    def put(self, key: Key, stamp: int) -> None:
        """A stamp of 0 removes the record."""
        number = _hash(key)
        bucket = self.buckets[number % BUCKETS]
        for each, sign in ((bucket.stamps.pop(key, 0), -1), (stamp, 1)):
            if each:
                bucket.digest ^= xxh3_64_intdigest(b"%d" % each, number)
                bucket.deletions += sign * (each & DELETED)
                self.word_count += sign * (not each & DELETED)
                self._size += sign * (_RECORD_BYTES + len(key[0]) + len(key[1]))
        if stamp:
            bucket.stamps[key] = stamp
            self.lowest, self.highest = min(self.lowest, stamp), max(self.highest, stamp)
        if bucket.deletions > DELETIONS_PER_BUCKET:
            self._crowded.add(bucket)

    def forget_old_deletions(self) -> None:
        while self._crowded:
            bucket = next(iter(self._crowded))
            deletions = sorted([(stamp, key) for key, stamp in bucket.stamps.items() if stamp & DELETED])
            for _, key in deletions[:-DELETIONS_PER_BUCKET]:
                self.put(key, 0)
            self._crowded.remove(bucket)

    def take_after(self, last: int) -> list[Record]:
        """Remove all records, and return those with a greater stamp."""
        later = [record for bucket in self.buckets for record in bucket.stamps.items() if record[1] > last]
        self._clear()
        return later

    def next_stamp(self, now_ms: int) -> int:
        return 2 * max(now_ms, self.highest // 2 + 1)

    def digests(self) -> bytes:
        return pack(f"<{BUCKETS}Q", *[bucket.digest for bucket in self.buckets])

    def flushed(self) -> bool:
        had_some, self.at_flush, self._is_newly_flushed = not self.is_empty(), self.highest, True
        if had_some:
            self._clear()
        return had_some

    def awaits_other_flushes(self, now_ms: int) -> bool:
        """The wait begins with the first call after a flush."""
        if self._is_newly_flushed:
            self._is_newly_flushed, self._flush_ends_ms = False, now_ms + RETURN_MS
        return now_ms < self._flush_ends_ms

    def held_bytes(self) -> int:
        return self._size

    def is_empty(self) -> bool:
        return not self._size

    def commands(self) -> Iterator[tuple[bytes, ...]]:
        return ((SYNC, NOW, *to_words(bucket.stamps.items())) for bucket in self.buckets if bucket.stamps)

    def save(self) -> Iterator[Item]:
        """One string takes a fraction of the time that three items for each word would."""
        yield msgspec.msgpack.encode([bucket.stamps for bucket in self.buckets])

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        stamps = cls()
        for bucket in msgspec.msgpack.decode((yield from items.string()), type=list[dict[Key, int]]):
            for key, stamp in bucket.items():
                stamps.put(key, stamp)
        return stamps


def _hash(key: Key) -> int:
    return xxh3_64_intdigest(key[1], xxh3_64_intdigest(key[0]))
