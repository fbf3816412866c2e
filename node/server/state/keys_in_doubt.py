"""The keys of which MIGRATE may have left a copy on its target. See `cluster/doubt_log.py`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.cluster.slots import key_slot

FIELD = b"shoal-in-doubt"
"""The auxiliary RDB field. It has the text of `format_keys`."""

Doubts = Mapping[bytes, frozenset[str]]
"""For each key, the IDs of the shards that may have an old copy of it."""


def format_keys(author: str, doubts: Doubts) -> bytes:
    """Join a node ID and the keys with commas. A key is in hexadecimal, and colons append its shards."""
    entries = [":".join([key.hex(), *sorted(shards)]) for key, shards in doubts.items()]
    return ",".join([author, *entries]).encode()


def parse_keys(text: bytes) -> tuple[str, Doubts]:
    """The reverse of `format_keys`. Raises ValueError if the text is malformed."""
    author, *entries = text.decode("ascii").split(",")
    doubts = {}
    for entry in entries:
        key, *shards = entry.split(":")
        doubts[bytes.fromhex(key)] = frozenset(shards)
    return author, doubts


class KeysInDoubt:
    """A set of names in database 0, which need not exist there. It belongs to the dataset."""

    def __init__(self) -> None:
        self.by_slot: dict[int, dict[bytes, frozenset[str]]] = {}
        """The `Doubts` of each slot that has any."""
        self.author = ""
        """The ID of the primary that has last changed or confirmed the set."""

    def __contains__(self, key: bytes) -> bool:
        return bool(self.by_slot) and key in self.by_slot.get(key_slot(key), ())

    def all(self) -> Doubts:
        return {key: shards for doubts in self.by_slot.values() for key, shards in doubts.items()}

    def add(self, doubts: Doubts) -> None:
        for key, shards in doubts.items():
            in_slot = self.by_slot.setdefault(key_slot(key), {})
            in_slot[key] = shards.union(in_slot.get(key, ()))

    def discard(self, keys: Iterable[bytes]) -> None:
        for key in filter(self.__contains__, keys):
            slot = key_slot(key)
            del self.by_slot[slot][key]
            if not self.by_slot[slot]:
                del self.by_slot[slot]

    def snapshot_fields(self) -> dict[bytes, bytes]:
        return {FIELD: format_keys(self.author, self.all())} if self.by_slot else {}
