"""The top-k sketch as a value.

`buckets` and `heap` hold pairs of 32-bit words, a fingerprint and a count, and `names` has the item of each
entry of the heap (`counting_loops.py`). `draws` counts the random numbers so far, and determines the next.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from struct import Struct
from typing import Self

from shoal.node.modules.probabilistic.loops import block_loops, counting_loops
from shoal.node.modules.probabilistic.sketch import Sketch, as_item, read_pages, require
from shoal.plugin import Item, Items, Loading, data_type

BUCKET_BYTES = 8
ENTRIES_PER_STEP = 1024

_ENTRY = Struct("<II8xII")
"""Redis saves its heap as it lies in memory: fingerprint, length of the name, a pointer, count and padding.

It never reads the padding. So that of the first entry can hold the state of our random numbers.
"""


@data_type("TopK-TYPE")
class TopK(counting_loops.HeavyKeeper, Sketch):
    __slots__ = ()

    def blocks(self) -> Sequence[block_loops.Block]:
        return self.buckets, self.heap

    def copied(self) -> Self:
        copy = type(self)(len(self.names), self.width, self.depth, self.decay)
        copy.buckets.copy_from(self.buckets)
        copy.heap.copy_from(self.heap)
        copy.names = self.names[:]
        copy.name_bytes = self.name_bytes
        copy.draws = self.draws
        return copy

    def effort(self) -> int:
        """Estimate the work of `save`, in short items. A large value is saved in steps."""
        return super().effort() + len(self.names)

    def pieces(self) -> list[object]:
        """Return the pages and the names in groups, so that a large value is freed in steps."""
        starts = range(0, len(self.names), ENTRIES_PER_STEP)
        return [*super().pieces(), *(self.names[start : start + ENTRIES_PER_STEP] for start in starts)]

    def save(self) -> Iterator[Item]:
        """Yield the dimensions, the buckets, the heap in Redis's layout, and the name of each entry."""
        k = len(self.names)
        yield from (k, self.width, self.depth, self.decay, as_item(self.buckets))
        parts = []
        for start in range(0, k, ENTRIES_PER_STEP):
            parts.append(b"".join(map(self._saved_entry, range(start, min(start + ENTRIES_PER_STEP, k)))))
            yield None
        yield parts
        for name in self.names:
            yield (name or b"") + b"\0"

    def _saved_entry(self, entry: int) -> bytes:
        fingerprint = self.heap.word(2 * entry)
        count = self.heap.word(2 * entry + 1)
        return _ENTRY.pack(fingerprint, len(self.names[entry] or b""), count, 0 if entry else self.draws)

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        k = yield from items.unsigned()
        width = yield from items.unsigned()
        depth = yield from items.unsigned()
        decay = yield from items.double()
        pages, size = yield from read_pages(items)
        heap = yield from items.string()
        require(0 < size == BUCKET_BYTES * width * depth and 0 < len(heap) == _ENTRY.size * k, "the size")
        require(0 < decay <= 1, "the decay")
        sketch = cls(k, width, depth, decay)
        sketch.buckets.take(pages)
        sketch.draws = _ENTRY.unpack_from(heap)[3]
        for entry, (fingerprint, _, count, _) in enumerate(_ENTRY.iter_unpack(heap)):
            name = yield from items.string()
            require(name.endswith(b"\0"), "the end of a name")
            if fingerprint or count or len(name) > 1:  # an unused entry keeps None as its name
                sketch.heap.set_word(2 * entry, fingerprint)
                sketch.heap.set_word(2 * entry + 1, count)
                sketch.set_name(entry, name[:-1])
        return sketch
