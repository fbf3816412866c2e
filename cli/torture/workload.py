"""Choose what the clients do: append unique values to lists, and read the lists.

A list records its own history. One read shows which writes took effect and in which order, so the checkers
need no search. The idea comes from Jepsen's list-append workload.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

from shoal.cluster.slots import SLOT_COUNT, key_slot


@dataclass(frozen=True, slots=True)
class KeyRequest:
    """An append to each key, or a read of each key. A request with several keys is a transaction."""

    is_write: bool
    keys: tuple[bytes, ...]
    slot: int


class Workload:
    """A source of requests that clients share, so that they compete for the same keys.

    Each hash tag has one pair of keys at a time. A new pair replaces it after `writes_per_pair` writes,
    which keeps the reads small.
    """

    def __init__(
        self,
        random: Random,
        tags: Sequence[bytes],
        *,
        read_share: float = 0.2,
        transaction_share: float = 0.2,
        writes_per_pair: int = 48,
    ) -> None:
        self._random = random.random
        self._tags = tags
        self._slots = [key_slot(tag) for tag in tags]
        self._writes = [0] * len(tags)
        self._pairs = [_key_pair(tag, 0) for tag in tags]
        self._read_share = read_share
        self._transaction_share = transaction_share
        self._writes_per_pair = writes_per_pair

    def next_request(self) -> KeyRequest:
        index = int(self._random() * len(self._tags))
        pair = self._pairs[index]
        keys = pair if self._random() < self._transaction_share else (pair[self._random() < 0.5],)
        is_write = self._random() >= self._read_share
        if is_write:
            self._writes[index] += 1
            generation, used = divmod(self._writes[index], self._writes_per_pair)
            if not used:
                self._pairs[index] = _key_pair(self._tags[index], generation)
        return KeyRequest(is_write, keys, self._slots[index])


def _key_pair(tag: bytes, generation: int) -> tuple[bytes, bytes]:
    return b"{%s}%d:a" % (tag, generation), b"{%s}%d:b" % (tag, generation)


def spread_tags(count: int) -> list[bytes]:
    """Return one hash tag for each of `count` equal ranges of slots, in the order of their slots."""
    tags: dict[int, bytes] = {}
    number = 0
    while len(tags) < min(count, SLOT_COUNT):
        tag = b"t%d" % number
        tags.setdefault(key_slot(tag) * count // SLOT_COUNT, tag)
        number += 1
    return sorted(tags.values(), key=key_slot)
