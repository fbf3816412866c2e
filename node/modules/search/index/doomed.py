"""The documents that FT.DROPINDEX DD has yet to delete.

A `KeyIndex` is told of each write to the keys with its prefixes and types. A database finds it by the factory
that has created it, which here is a `Drop`. `schema/dropping.py` does the deleting.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.plugin import KeyIndex, Value


class Doomed(KeyIndex):
    """The keys of one database that a drop has yet to delete.

    A key leaves when it is written, so that a newer document stays. SWAPDB takes the list along.
    """

    reads_existing_keys = False

    def __init__(self, drop: Drop) -> None:
        self.prefixes = drop.prefixes
        self.types = drop.types
        self.keys: dict[bytes, int] = {}
        """The keys to delete. This is a copy of the dropped index's `ids`, whose values no longer matter."""

    def put(self, key: bytes, value: Value) -> None:
        self.keys.pop(key, None)

    def remove(self, key: bytes) -> None:
        self.keys.pop(key, None)


class Drop:
    """Creates the `Doomed` of each database, and identifies it."""

    def __init__(self, index: SearchIndex, permits: Callable[[bytes], bool] | None, began_ms: int) -> None:
        self.prefixes = index.prefixes
        self.types = index.types
        self.permits = permits
        """Tests the keys that the client may delete, unless it may delete all."""
        self.active_ms = began_ms
        """When the drop began, or this node last worked on it."""

    def __call__(self) -> Doomed:
        return Doomed(self)
