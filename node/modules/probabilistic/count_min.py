"""The count-min sketch as a value."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Self

from shoal.node.modules.probabilistic.loops import block_loops, counting_loops
from shoal.node.modules.probabilistic.sketch import Sketch, as_item, read_pages, require
from shoal.plugin import Item, Items, Loading, data_type

COUNTER_BYTES = 4


@data_type("CMSk-TYPE")
class CountMinSketch(counting_loops.CountMin, Sketch):
    __slots__ = ()

    def blocks(self) -> Sequence[block_loops.Block]:
        """Return the paged byte arrays that hold the sketch, which the base class frees in steps."""
        return (self.counters,)

    def copied(self) -> Self:
        copy = type(self)(self.width, self.depth, self.total)
        copy.counters.copy_from(self.counters)
        return copy

    def save(self) -> Iterator[Item]:
        yield from (self.width, self.depth, self.total, as_item(self.counters))

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        width = yield from items.unsigned()
        depth = yield from items.unsigned()
        total = yield from items.unsigned()
        pages, size = yield from read_pages(items)
        require(0 < size == COUNTER_BYTES * width * depth, "the size")
        sketch = cls(width, depth, total)
        sketch.counters.take(pages)
        return sketch
