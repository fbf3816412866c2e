"""The keys of which MIGRATE may have left a copy on its target. See `cluster/doubt_log.py`."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.slots import key_slot

FIELD = b"shoal-in-doubt"
"""The auxiliary RDB field. It has the text of `format_keys`."""


def format_keys(author: str, keys: Iterable[bytes]) -> bytes:
    """Join a node ID and the keys, in hexadecimal, with commas."""
    return ",".join([author, *map(bytes.hex, keys)]).encode()


def parse_keys(text: bytes) -> tuple[str, list[bytes]]:
    """The reverse of `format_keys`. Raises ValueError if the text is malformed."""
    author, *keys = text.decode("ascii").split(",")
    return author, [bytes.fromhex(key) for key in keys]


class KeysInDoubt:
    """A set of names in database 0, which need not exist there. It belongs to the dataset."""

    def __init__(self) -> None:
        self.by_slot: dict[int, dict[bytes, None]] = {}
        """An ordered set for each slot that has any."""
        self.author = ""
        """The ID of the primary that has last changed or confirmed the set."""

    def __contains__(self, key: bytes) -> bool:
        return bool(self.by_slot) and key in self.by_slot.get(key_slot(key), ())

    def all(self) -> list[bytes]:
        return [key for keys in self.by_slot.values() for key in keys]

    def add(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            self.by_slot.setdefault(key_slot(key), {})[key] = None

    def discard(self, keys: Iterable[bytes]) -> None:
        for key in filter(self.__contains__, keys):
            slot = key_slot(key)
            del self.by_slot[slot][key]
            if not self.by_slot[slot]:
                del self.by_slot[slot]

    def snapshot_fields(self) -> dict[bytes, bytes]:
        return {FIELD: format_keys(self.author, self.all())} if self.by_slot else {}
