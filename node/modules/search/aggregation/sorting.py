"""SORTBY and LIMIT. They hold only the rows that can still be in the result, and sort a batch at a time.

A `Stream` has batches of columns, and other items that each stage passes on. None lets other clients run
(`batches.py`). A row's *rank* breaks ties: the order in which its document was indexed, or its place after an
earlier sort.
"""

from __future__ import annotations

import heapq
from collections.abc import Generator
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from shoal.node.modules.search.aggregation.batches import (
    Batch,
    Column,
    Stream,
    are_texts_or_null,
    column_size,
    joined,
    rows_per_batch,
    values_of,
)
from shoal.node.modules.search.aggregation.values import sort_key
from shoal.node.modules.search.index.parts import Ids, Numbers
from shoal.plugin import Budget

DEFAULT_SORTED_ROWS = 10

_SAMPLES_PER_BUCKET = 16


@dataclass
class Arrange:
    """The stage for SORTBY, LIMIT or both: sorts by any `keys`, and keeps a range of the rows."""

    keys: list[tuple[bytes, bool]] = field(default_factory=list)
    """Each name, and whether its order is descending."""
    offset: int = 0
    limit: int | None = None
    reads_all: bool = False
    """Whether to pull the rows beyond the limit too, so that an earlier stage counts them."""
    keeps_ranks: bool = False
    """Whether another node sorts the rows again, and so needs their original ranks."""

    @property
    def wanted(self) -> int | None:
        """How many rows from the first on can be in the result, or None for all."""
        return None if self.limit is None else self.offset + self.limit

    def run(self, rows: Stream, budget: Budget) -> Stream:
        """Yield the rows from the offset up to the limit, sorted if there are keys."""
        seen = 0
        wanted = self.wanted
        for batch in self.sorted(rows, budget) if self.keys else rows:
            if type(batch) is not Batch:
                yield batch
                continue
            start = max(self.offset - seen, 0)
            stop = batch.count if wanted is None else wanted - seen
            seen += batch.count
            yield batch.sliced(start, stop) if start < min(stop, batch.count) else None
            if wanted is not None and seen >= wanted and not self.reads_all:
                return

    def sorted(self, rows: Stream, budget: Budget) -> Stream:
        """Yield at least the wanted rows in order. Without keys, that is the order of their ranks."""
        wanted = self.wanted
        held = _Held(budget)
        for batch in rows:
            if type(batch) is not Batch:
                yield batch
                continue
            is_large = wanted is not None and batch.count > wanted
            held.add(batch.taken(self.best(batch, budget)) if is_large else batch)
            # Dropping rows takes a sort, so wait until that frees more than half of them.
            if wanted is not None and held.count > 2 * wanted + 64:
                held = yield from self._without_the_worst(held, wanted, budget)
            yield None
        seen = 0
        for batch in self._in_order(held.batches, budget):
            if batch is None:
                yield None
            else:
                yield batch if self.keeps_ranks else Batch(np.arange(seen, seen + batch.count), batch.columns)
                seen += batch.count
        budget.release(held.size)

    def _without_the_worst(self, held: _Held, wanted: int, budget: Budget) -> Generator[None, None, _Held]:
        """Return only the best `wanted` of the held rows, with pauses while they are sorted."""
        best = _Held(budget)
        budget.release(held.size)  # the new batches share the values
        for batch in self._in_order(held.batches, budget):
            if batch is not None:
                best.add(batch.taken(np.arange(min(batch.count, wanted - best.count))))
            if best.count >= wanted:
                break
            yield None
        return best

    def best(self, batch: Batch, budget: Budget) -> Ids:
        """Return the positions of the wanted rows of this batch. It needs only the columns of the keys."""
        wanted = self.wanted or 0
        keys = Batch(batch.ranks, {name: batch.columns[name] for name, _ in self.keys})
        budget.spend(keys.work)
        near = _near_the_top(keys.columns[self.keys[0][0]], wanted, self.keys[0][1]) if self.keys else None
        if near is None:
            return self._order(keys, budget)[:wanted]
        return near[self._order(keys.taken(near), budget)[:wanted]]

    def _order(self, batch: Batch, budget: Budget) -> Ids:
        """Return the positions of a batch's rows in sorted order. Their ranks break ties.

        Null is last in both directions. As in Redis, the last direction also decides among equal rows.
        """
        budget.spend(batch.work + batch.count * (len(self.keys) + 1) // 2)
        criteria: list[Any] = [-batch.ranks if self.keys and self.keys[-1][1] else batch.ranks]
        for name, is_descending in reversed(self.keys):
            budget.spend(0, column_size(batch.columns[name]))
            places = _places(batch.columns[name])
            criteria.append(-places if is_descending else places)
        order: Ids = np.lexsort(criteria)
        return order

    def _in_order(self, batches: list[Batch], budget: Budget) -> Stream:
        """Yield the rows of all batches in order, with pauses.

        This is a sample sort. Pivots from a sample cut the rows into buckets of about one batch. Each block
        of rows is sorted together with the pivots, which tells where it crosses from one bucket into the
        next. Then the pieces of each bucket are joined and sorted.
        """
        if not batches:
            return
        size = rows_per_batch(len(batches[0].columns))
        count = sum(map(len, batches))
        if count <= 2 * size:
            whole = joined(batches)
            yield whole.taken(self._order(whole, budget))
            return
        blocks = []
        for block in _blocks(batches, size):
            blocks.append(block)
            budget.spend(block.work)
            yield None
        stride = max(size // _SAMPLES_PER_BUCKET, 1)
        sample = joined([block.taken(np.arange(0, len(block), stride)) for block in blocks])
        pivots = sample.taken(self._order(sample, budget)[_SAMPLES_PER_BUCKET::_SAMPLES_PER_BUCKET])
        bounds = []
        for number, block in enumerate(blocks):
            order = self._order(joined([block, pivots]), budget)
            is_pivot = order >= len(block)
            blocks[number] = block.taken(order[~is_pivot])
            # A pivot's position in the order, less the pivots before it, is where the block enters a bucket.
            bounds.append([0, *(is_pivot.nonzero()[0] - np.arange(len(pivots))).tolist(), len(block)])
            yield None
        for number in range(len(pivots) + 1):
            spans = [
                (block, each[number], each[number + 1]) for block, each in zip(blocks, bounds, strict=True)
            ]
            if parts := [block.sliced(start, stop) for block, start, stop in spans if start < stop]:
                bucket = joined(parts)
                yield bucket.taken(self._order(bucket, budget))
            yield None


class _Held:
    """The batches that a sort keeps in memory, whose size the budget holds."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self.batches: list[Batch] = []
        self.count = self.size = 0

    def add(self, batch: Batch) -> None:
        """Keep a batch unless it is empty, and charge the budget for it."""
        if batch.count:
            self.batches.append(batch)
            self.count += batch.count
            self.size += (size := batch.size() + 256 * len(batch.columns))
            self._budget.hold(size)
            self._budget.spend(batch.work)


def _blocks(batches: list[Batch], size: int) -> Stream:
    """Join neighbors until they have this many rows."""
    start = count = 0
    for stop, batch in enumerate(batches, 1):
        count += batch.count
        if count >= size or stop == len(batches):
            yield joined(batches[start:stop])
            start = stop
            count = 0


def _near_the_top(column: Column, count: int, is_descending: bool) -> Ids | None:
    """Return the positions of the best values and all that equal them, or None if that takes a sort."""
    if not 0 < count < len(column) // 4:
        return None
    if isinstance(column, np.ndarray):
        numbers = -column if is_descending else column
        last = np.partition(numbers, count - 1)[count - 1]
        return (numbers <= last).nonzero()[0] if last == last else None  # NaN: too few have a value
    texts: list[Any] = values_of(column)
    if set(map(type, texts)) != {bytes}:
        return None
    bound = (heapq.nlargest if is_descending else heapq.nsmallest)(count, texts)[-1]
    return np.flatnonzero(list(map(bound.__le__ if is_descending else bound.__ge__, texts)))


def _places(column: Column) -> Numbers:
    """Return numbers that sort as the values do, with NaN for null."""
    if isinstance(column, np.ndarray):
        return column
    keys: list[Any] = values_of(column)
    if not are_texts_or_null(keys):
        keys = [None if value is None else sort_key(value) for value in keys]
    distinct = dict.fromkeys(keys)
    distinct.pop(None, None)
    places: dict[Any, float] = {key: place for place, key in enumerate(sorted(distinct))}
    places[None] = np.nan
    return np.fromiter(map(places.__getitem__, keys), np.float64, len(keys))
