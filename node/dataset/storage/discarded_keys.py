"""Deleted keys that are freed in steps, because freeing millions at once would stall all clients."""

from __future__ import annotations


class DiscardedKeys:
    """Owns the memory of deleted keys. Dropping the object frees the rest."""

    def __init__(self, parts: list[tuple[int, object]]) -> None:
        """Each part is a number of keys and the object that holds them."""
        self._parts = parts

    def __len__(self) -> int:
        return sum(size for size, _ in self._parts)

    def free(self, limit: int) -> bool:
        """Free about `limit` keys. Returns False if none is left or a snapshot still needs the next ones."""
        freed = 0
        while self._parts and freed < limit:
            freed += self._parts.pop()[0]
        return freed > 0
