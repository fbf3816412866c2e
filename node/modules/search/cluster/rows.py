"""How the rows of an aggregation travel from a shard to the node that was asked.

A `Batch` has columns and a tie-breaking rank for each row. The column `EVERYTHING` holds the names and values
of LOAD *. One that begins with `HIDDEN` holds a document's own value for a later LOAD. A `Shown` value is
computed with as one thing, but appears in a reply as another text.
"""

from __future__ import annotations

import math
from typing import Any, NamedTuple

import numpy as np

from shoal.node.modules.search.aggregation.batches import (
    Batch,
    Column,
    are_texts_or_null,
    values_of,
)
from shoal.node.modules.search.aggregation.values import Shown, Value, shown_as


class Answer(NamedTuple):
    """One shard's part. It has run the stages that it can run alone."""

    total: int
    first_key: bytes
    """It puts the answers of all shards into the same order each time."""
    set_aside: Any
    """The matches that the shard has not read, whose keys are queried again. See `rows/reading.py`."""
    profile: dict[bytes, Any]
    batches: Any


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
