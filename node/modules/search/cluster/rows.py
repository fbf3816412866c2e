"""How the rows of an aggregation travel from a shard to the node that was asked.

A `Batch` has columns and a tie-breaking rank for each row. The column `EVERYTHING` holds the names and values
of LOAD *. One that begins with `HIDDEN` holds a document's own value for a later LOAD. A `Shown` value is
computed with as one thing, but appears in a reply as another text.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np

from shoal.node.modules.search.aggregation.batches import (
    Batch,
    Column,
    are_texts_or_null,
    rows_per_batch,
    values_of,
)
from shoal.node.modules.search.aggregation.pipeline import HIDDEN
from shoal.node.modules.search.aggregation.values import Shown, Value, shown_as
from shoal.node.modules.search.rows.loading import EVERYTHING


class Answer(NamedTuple):
    """One shard's part. It has run the stages that it can run alone."""

    total: int
    first_key: bytes
    """It puts the answers of all shards into the same order each time."""
    set_aside: Any
    """The matches that the shard has not read, whose keys are queried again. See `rows/reading.py`."""
    profile: dict[bytes, Any]
    batches: Any


class FormerAnswer(NamedTuple):
    """The part of a shard as earlier releases exchange it: the rows as they were loaded, oldest first."""

    total: int
    rows: list[dict[bytes, Any]]
    serials: list[int]
    keys: list[bytes]

    @property
    def first_key(self) -> bytes:
        return self.keys[0] if self.keys else b""

    def batches(self, names: Sequence[bytes]) -> Iterator[Batch]:
        """Convert the rows to batches with these columns. The column of LOAD * gets all other fields."""
        size = rows_per_batch(8 * len(names))
        known = set(names)
        for start in range(0, len(self.rows), size):
            rows = self.rows[start : start + size]
            columns: dict[bytes, Column] = {
                name: [row.get(name.removeprefix(HIDDEN)) for row in rows] for name in names
            }
            if EVERYTHING in known:
                columns[EVERYTHING] = [
                    [word for pair in row.items() if pair[0] not in known for word in pair] for row in rows
                ]
            yield Batch(np.array(self.serials[start : start + size], np.int64), columns)


def read_answer(reply: list[Any]) -> Answer | FormerAnswer:
    """Read a shard's answer. The number of its items tells which release has sent it."""
    return FormerAnswer(*reply) if len(reply) == len(FormerAnswer._fields) else Answer(*reply)


def former_rows(batch: Batch) -> list[dict[bytes, Any]]:
    """Convert a batch to the rows of a `FormerAnswer`: a dict for each, without nulls and hidden loads."""
    rows: list[dict[bytes, Any]] = [{} for _ in range(len(batch))]
    for name, column in batch.columns.items():
        for row, value in zip(rows, values_of(column), strict=True):
            if name == EVERYTHING and isinstance(value, list):
                row |= {k: v for k, v in zip(value[::2], value[1::2], strict=True) if k not in row}  # type: ignore[misc]
            elif value is not None and not name.startswith(HIDDEN):
                row[name] = value.text if isinstance(value, Shown) else value
    return rows


def packed(batch: Batch) -> list[Any]:
    """Convert a batch to a reply for another node: its ranks and its columns. An array becomes one string."""
    columns = {name: _packed_column(column) for name, column in batch.columns.items()}
    return [batch.ranks.astype("<i8").tobytes(), columns]


def _packed_column(column: Column) -> Any:
    if isinstance(column, np.ndarray):
        return column.astype("<f8").tobytes()
    values = values_of(column)
    return values if are_texts_or_null(values) else list(map(_packed_value, values))


def _packed_value(value: Value) -> Any:
    """Convert a value for another node. A `Shown` one travels as a map from its text to its value."""
    if isinstance(value, Shown):
        return {value.text: float(value) if isinstance(value, float) else bytes(value)}
    return list(map(_packed_value, value)) if isinstance(value, list) else value


def unpacked(reply: list[Any]) -> Batch:
    """Rebuild a batch from the result of `packed`."""
    ranks, columns = reply
    return Batch(
        np.frombuffer(ranks, "<i8"), {name: _unpacked_column(each) for name, each in columns.items()}
    )


def _unpacked_column(column: Any) -> Column:
    if isinstance(column, bytes):
        return np.frombuffer(column, "<f8")
    values: list[Value] = column
    return values if are_texts_or_null(values) else list(map(_unpacked_value, values))


def _unpacked_value(value: Any) -> Value:
    """Rebuild a value from the result of `_packed_value`."""
    if isinstance(value, dict):
        ((text, first),) = value.items()
        return shown_as(first, text)
    if isinstance(value, list):
        return list(map(_unpacked_value, value))
    return value if value == value else math.nan  # as one object, so that it forms one group
