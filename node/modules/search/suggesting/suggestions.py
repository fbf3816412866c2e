"""The value type. It is saved as Redis saves its trie: a count, then each text, score and payload."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise
from typing import Self

from shoal.node.modules.search.index.loops import suggestion_loops as loops
from shoal.plugin import Item, Items, Loading, ModuleValue, data_type

_WITHOUT_PAYLOADS = 0
_TABLE_BYTES = 250
_CHUNK_BYTES = 480
_ENTRY_BYTES = 76
_PAYLOAD_BYTES = 40


@data_type("trietype0", version=1, also_loads=[_WITHOUT_PAYLOADS])
class Suggestions(ModuleValue):
    __slots__ = ("table",)
    is_built_in = True

    def __init__(self) -> None:
        self.table = loops.Table()

    def copied(self) -> Self:
        copy = type(self)()
        copy.table = self.table.copied()
        return copy

    def memory_bytes(self) -> int:
        table = self.table
        entries = table.size + _ENTRY_BYTES * table.count + _PAYLOAD_BYTES * table.payload_count
        return _TABLE_BYTES + _CHUNK_BYTES * len(table.chunks) + entries

    def effort(self) -> int:
        """Estimate the work of `save`, in short items. A large value is saved in steps."""
        return super().effort() + 2 * self.table.count

    def pieces(self) -> list[object]:
        """Return the chunks, so that a large value is freed one chunk at a time."""
        return list(self.table.chunks)

    def check(self) -> None:
        """Raise `ValueError` unless the keys are in order, can be found, and agree with the counts."""
        table = self.table
        keys = [key for chunk in table.chunks for key in chunk.keys]
        payloads = [payload for chunk in table.chunks for payload in chunk.payloads if payload]
        if any(low >= high for low, high in pairwise(keys)) or keys != list(map(table.first_from, keys)):
            raise ValueError("the suggestions are out of order")
        size = sum(map(len, keys + payloads))
        if (table.count, table.payload_count, table.size) != (len(keys), len(payloads), size):
            raise ValueError("the suggestions are miscounted")

    def save(self) -> Iterator[Item]:
        yield self.table.count
        for chunk in self.table.chunks:
            for key, score, payload in zip(chunk.keys, chunk.scores, chunk.payloads, strict=True):
                yield from (loops.text_of(key) + b"\0", score, payload + b"\0")

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        """Read what `save` writes. Each string ends with a zero byte, and version 0 has no payloads."""
        suggestions = cls()
        for _ in range((yield from items.unsigned())):
            text = (yield from items.string())[:-1]
            score = yield from items.double()
            payload = b"" if items.version == _WITHOUT_PAYLOADS else (yield from items.string())[:-1]
            if loops.fits(text):  # Redis skips the others too
                suggestions.table.put(text, score, payload, False)
        return suggestions
