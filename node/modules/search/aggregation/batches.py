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

from shoal.node.modules.search.aggregation.values import VALUE_BYTES, Value, as_number, as_reply, size_of
from shoal.node.modules.search.index.parts import Ids, Mask, Numbers
from shoal.node.modules.search.words import rounded
from shoal.plugin import Reply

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


@dataclass(slots=True)
class Batch:
    ranks: Ids
    """They break ties: at first the serials of the documents, and after SORTBY the positions."""
    columns: dict[bytes, Column]

    def __len__(self) -> int:
        return len(self.ranks)

    def taken(self, positions: Ids) -> Batch:
        listed = positions.tolist() if list in map(type, self.columns.values()) else []
        columns: dict[bytes, Column] = {
            name: picked(column, listed) if isinstance(column, list) else column[positions]
            for name, column in self.columns.items()
        }
        return Batch(self.ranks[positions], columns)

    def sliced(self, start: int, stop: int) -> Batch:
        if start <= 0 and stop >= len(self):
            return self
        return Batch(self.ranks[start:stop], {name: each[start:stop] for name, each in self.columns.items()})

    def size(self) -> int:
        """Return about how many bytes it takes."""
        return 8 * len(self) + sum(map(column_size, self.columns.values()))

    @property
    def work(self) -> int:
        """The units for moving all of its values."""
        return (len(self.columns) + 1) * (CALL_UNITS + len(self) // ROWS_PER_UNIT)


Stream: TypeAlias = Iterator[Any]
"""Batches, none of which is empty, and what else the module's docstring names."""


def picked(values: Sequence[Any], positions: Iterable[int]) -> list[Any]:
    return [values[position] for position in positions]


def are_texts_or_null(values: Iterable[object]) -> bool:
    return _TEXT_OR_NULL.issuperset(map(type, values))


def column_size(column: Column) -> int:
    if isinstance(column, np.ndarray):
        return column.nbytes
    column = values_of(column)
    if are_texts_or_null(column):
        return VALUE_BYTES * len(column) + sum(map(len, filter(None, column)))  # type: ignore[arg-type]
    return sum(map(size_of, column))


def values_of(column: Column) -> list[Value]:
    if isinstance(column, list):
        return column
    if isinstance(column, Coded):
        return picked(column.texts, column.codes.tolist())
    values: list[Value] = column.tolist()
    for position in np.isnan(column).nonzero()[0].tolist():
        values[position] = None
    return values


def replies_of(column: Column) -> list[Reply]:
    if isinstance(column, np.ndarray):
        return [rounded(number) if number == number else None for number in column.tolist()]
    return [value if type(value) is bytes else as_reply(value) for value in values_of(column)]


def has_nan(numbers: Numbers) -> bool:
    return bool(np.count_nonzero(np.isnan(numbers)))  # `any` costs several times as much for a few rows


def as_column(numbers: Numbers) -> Column:
    """Turn results into a column. None of them is null."""
    if not has_nan(numbers):
        return numbers
    return [number if number == number else math.nan for number in numbers.tolist()]


def numbers_of(column: Column) -> tuple[Numbers, Mask]:
    """Return the values as numbers, and which of them are."""
    if isinstance(column, np.ndarray):
        return column, ~np.isnan(column)
    numbers = list(map(as_number, values_of(column)))
    return np.array(numbers, np.float64), np.array([each is not None for each in numbers], np.bool_)


def joined(batches: Sequence[Batch]) -> Batch:
    """They must have the same names."""
    if len(batches) == 1:
        return batches[0]
    columns: dict[bytes, Column] = {}
    for name in batches[0].columns:
        parts: list[Any] = [batch.columns[name] for batch in batches]
        has_lists = set(map(type, parts)) != {np.ndarray}
        columns[name] = list(chain(*map(values_of, parts))) if has_lists else np.concatenate(parts)
    return Batch(np.concatenate([batch.ranks for batch in batches]), columns)


def rows_per_batch(columns: int) -> int:
    return max(min(MAX_ROWS, 4 * MAX_ROWS // (columns + 1)), 4)
