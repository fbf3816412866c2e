"""Rows in batches of columns, and the streams in which they flow from stage to stage.

A stage is a generator. It pulls from the stage before it, so nothing is computed until a page needs it.
A stream also carries what is not a batch: None where the query may pause, and requests to the shards. Each
stage passes those on.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.search.aggregation.values import Value, as_number
from shoal.node.modules.search.index.loops import FEW, match_loops, row_loops
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers

Column: TypeAlias = "Numbers | list[Value] | Coded"
"""In an array, NaN stands for null. A computed NaN needs a list."""

MAX_ROWS = 8192
ROWS_PER_UNIT = 16
"""What numpy handles for one unit of a `Budget`."""
CALL_UNITS = 8
"""The cost of a few calls of numpy, whatever their size."""
MAX_TABLE_SIZE = 300_000
"""Further keys go into a new dict. A larger one would stall the node each time that it grows."""
_TEXT_OR_NULL = frozenset((bytes, type(None)))


@dataclass(slots=True)
class Coded:
    """Strings on their way to GROUPBY, which then looks up each distinct one only once."""

    codes: Ids
    """Positions in `texts`."""
    texts: list[Value]

    def __len__(self) -> int:
        return len(self.codes)

    def __getitem__(self, rows: Ids | slice) -> Coded:
        return Coded(self.codes[rows], self.texts)


class Batch:
    """Some rows, stored as a column for each name."""

    __slots__ = ("columns", "count", "ranks", "work")

    def __init__(self, ranks: Ids, columns: dict[bytes, Column]) -> None:
        self.ranks = ranks
        """Tie-breakers: at first the order in which the documents were indexed, and after SORTBY its own."""
        self.columns = columns
        self.count = len(ranks)
        self.work = (len(columns) + 1) * (CALL_UNITS + self.count // ROWS_PER_UNIT)
        """The units for moving all of its values."""

    def __len__(self) -> int:
        return self.count

    def taken(self, positions: Ids) -> Batch:
        """Return the rows at these positions, in that order."""
        return Batch(self.ranks[positions], row_loops.taken(self.columns, positions))

    def sliced(self, start: int, stop: int) -> Batch:
        if start <= 0 and stop >= self.count:
            return self
        return Batch(self.ranks[start:stop], {name: each[start:stop] for name, each in self.columns.items()})

    def size(self) -> int:
        """Return about how many bytes it takes."""
        return 8 * self.count + sum(map(column_size, self.columns.values()))


Stream: TypeAlias = Iterator[Any]
"""Batches, none of which is empty, and what else the module's docstring names."""


picked = row_loops.picked
values_of = row_loops.values_of
replies_of = row_loops.replies_of
column_size = row_loops.column_size


def are_texts_or_null(values: Iterable[object]) -> bool:
    return _TEXT_OR_NULL.issuperset(map(type, values))


def has_nan(numbers: Numbers) -> bool:
    return match_loops.has_nan(numbers) if len(numbers) <= FEW else bool(np.isnan(numbers).any())


def as_column(numbers: Numbers) -> Column:
    """Turn computed numbers into a column. If one is NaN, that is a list: in an array, it would be null."""
    if not has_nan(numbers):
        return numbers
    return [number if number == number else math.nan for number in numbers.tolist()]


def numbers_of(column: Column) -> tuple[Numbers, Mask]:
    """Return the values as numbers, and for each whether it is one."""
    if isinstance(column, np.ndarray):
        return column, ~np.isnan(column)
    numbers = list(map(as_number, values_of(column)))
    return np.array(numbers, np.float64), np.array([each is not None for each in numbers], np.bool_)


def joined(batches: Sequence[Batch]) -> Batch:
    """Concatenate batches, which must have the same names."""
    if len(batches) == 1:
        return batches[0]
    columns: dict[bytes, Column] = {}
    for name in batches[0].columns:
        parts: list[Any] = [batch.columns[name] for batch in batches]
        has_lists = set(map(type, parts)) != {np.ndarray}
        columns[name] = list(chain(*map(values_of, parts))) if has_lists else np.concatenate(parts)
    return Batch(np.concatenate([batch.ranks for batch in batches]), columns)


def rows_per_batch(columns: int) -> int:
    """Return how many rows a batch with this many columns should have, so that its size stays bounded."""
    rows = MAX_ROWS if columns < 4 else 4 * MAX_ROWS // (columns + 1)
    return max(rows, 4)
