"""The cuckoo filter as a value: the sizes of its tables, and its stored forms."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from struct import Struct
from typing import NamedTuple, Self

from shoal.node.modules.probabilistic.filters import Filter
from shoal.node.modules.probabilistic.loops import block_loops, filter_loops
from shoal.node.modules.probabilistic.sketch import (
    MAX_COUNT,
    as_item,
    filled_from,
    read_pages,
    require,
)
from shoal.plugin import Item, Items, Loading, data_type

MAX_BUCKET_SIZE = 255
MAX_ITERATIONS = 65535
MAX_EXPANSION = 32768
MAX_TABLES = 65535

_HEADER = Struct("<QQQQHHH")


def next_power_of_two(number: int) -> int:
    """Round up to a power of two. 0 stays 0."""
    return number and 1 << (number - 1).bit_length()


class Header(NamedTuple):
    """A filter without its fingerprints."""

    items: int
    buckets: int
    """The number of buckets in the first table. Each further one has `expansion` times as many."""
    deletes: int
    tables: int
    bucket_size: int
    max_iterations: int
    expansion: int

    @classmethod
    def parse(cls, data: bytes) -> Self | None:
        return cls(*_HEADER.unpack(data)) if len(data) == _HEADER.size else None

    def checked(self) -> Self:
        """Return this header if it is valid. Raises ValueError, since clients can send any.

        Only with a power of two of buckets does a fingerprint's other bucket lead back to the first.
        """
        require(self.items < MAX_COUNT and self.deletes < MAX_COUNT, "the number of items")
        require(0 < self.buckets == next_power_of_two(self.buckets), "the number of buckets")
        require(0 < self.bucket_size <= MAX_BUCKET_SIZE, "the bucket size")
        require(0 < self.max_iterations <= MAX_ITERATIONS, "the number of iterations")
        require(self.expansion == next_power_of_two(self.expansion) <= MAX_EXPANSION, "the expansion")
        # With expansion 0, a filter never grows. From 2 on, each table at least doubles, so 64 is ample.
        require(0 < self.tables <= {0: 1, 1: MAX_TABLES}.get(self.expansion, 64), "the number of tables")
        return self

    def buckets_by_table(self) -> list[int]:
        return [self.buckets * self.expansion**index for index in range(self.tables)]

    @property
    def size(self) -> int:
        """The filter's memory. It includes an overhead per table, since a short header can ask for many."""
        return sum(self.buckets_by_table()) * self.bucket_size + 200 * (self.tables - 1)

    def build(self, tables: Sequence[filter_loops.Table] = ()) -> CuckooFilter:
        """Return a filter with these tables, or with empty ones."""
        tables = tables or [
            filter_loops.Table(buckets, self.bucket_size) for buckets in self.buckets_by_table()
        ]
        return CuckooFilter(tuple(tables), self.items, self.deletes, self.max_iterations, self.expansion)


@data_type("MBbloomCF", version=4)
class CuckooFilter(filter_loops.Cuckoo, Filter):
    __slots__ = ()

    load_command = b"CF.LOADCHUNK"

    def blocks(self) -> Sequence[block_loops.Block]:
        return self.tables

    def describe(self) -> Header:
        """Return the filter's header, with its counters capped so that it can be loaded again."""
        first = self.tables[0]
        sizes = len(self.tables), first.bucket_size
        items = min(self.items, MAX_COUNT - 1)
        deletes = min(self.deletes, MAX_COUNT - 1)
        return Header(items, first.buckets, deletes, *sizes, self.max_iterations, self.expansion)

    def work_per_item(self) -> int:
        """Estimate the nanoseconds for searching an item's buckets in all tables, for a command's limit."""
        return len(self.tables) * (30 + 14 * self.tables[0].bucket_size)

    def work_if_full(self) -> int:
        """Return the further work of an insertion that moves fingerprints, but finds no free bucket."""
        return self.max_iterations * (50 + 7 * self.tables[0].bucket_size)

    def copied(self) -> CuckooFilter:
        tables = [
            filled_from(filter_loops.Table(table.buckets, table.bucket_size), table) for table in self.tables
        ]
        return self.describe().build(tables)

    def header(self) -> bytes:
        """Return the first chunk of CF.SCANDUMP, which `Header.parse` reads."""
        return _HEADER.pack(*self.describe())

    def save(self) -> Iterator[Item]:
        items, buckets, deletes, tables, *options = self.describe()
        yield from (tables, buckets, items, deletes, *options)
        for table in self.tables:
            yield from (table.buckets, as_item(table))

    @classmethod
    def load(cls, items: Items) -> Loading[CuckooFilter]:
        numbers = []
        for _ in Header._fields:
            numbers.append((yield from items.unsigned()))  # noqa: PERF401 (a comprehension cannot yield)
        count, buckets, total, deletes, *options = numbers
        header = Header(total, buckets, deletes, count, *options).checked()
        tables = []
        for expected in header.buckets_by_table():
            buckets = yield from items.unsigned()
            pages, size = yield from read_pages(items)
            require(buckets == expected and size == buckets * header.bucket_size, "the size of a table")
            tables.append(filter_loops.Table(buckets, header.bucket_size))
            tables[-1].take(pages)
        return header.build(tables)
