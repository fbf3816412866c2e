"""The stages of FT.AGGREGATE that treat each row by itself, and the running of all stages.

A stage takes a `Stream` and returns one (`batches.py`). Its items are batches of columns, None where other
clients may run, and requests to the shards. `budget.spend` counts work, and returns True when a pause is due.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any, TypeAlias

import numpy as np

from shoal.node.modules.search.aggregation.batches import (
    CALL_UNITS,
    ROWS_PER_UNIT,
    Batch,
    Column,
    Stream,
    has_nan,
    values_of,
)
from shoal.node.modules.search.aggregation.expressions import Expression, OfColumns
from shoal.node.modules.search.aggregation.grouping import Group
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.aggregation.values import VALUE_BYTES, Value, size_of
from shoal.plugin import Budget

HIDDEN = b"\0load "
"""Begins the name of a column that a `Reveal` stage renames."""

_MAX_NUMBERS_AT_ONCE = 1 << 20
"""Rows times tokens."""
_MAX_BYTES_AT_ONCE = 1 << 20


def _evaluated(expression: Expression, batch: Batch, budget: Budget) -> Iterator[tuple[Batch, Any]]:
    """Yield the batch in pieces of a moment's work, each with its results."""
    count = _MAX_NUMBERS_AT_ONCE // expression.token_count or 1
    for start in range(0, batch.count, count):
        piece = batch.sliced(start, start + count)
        if (numbers := _of_columns(expression, piece, budget)) is not None:
            yield piece, numbers
        else:
            yield from _row_by_row(expression, piece, budget)


def _of_columns(expression: Expression, batch: Batch, budget: Budget) -> Column | None:
    """Evaluate an expression for a whole batch with numpy.

    Returns None if it must be evaluated row by row, where the rules for null, strings or a division by zero
    may apply.
    """
    if expression.of_columns is None:
        return None
    for name in expression.names:
        if not isinstance(column := batch.columns.get(name), np.ndarray) or has_nan(column):
            return None
    budget.spend(expression.token_count * (CALL_UNITS + batch.count // (8 * ROWS_PER_UNIT)))
    try:
        results = _strictly(expression.of_columns, batch.columns)
    except FloatingPointError:
        return None
    return results if isinstance(results, np.ndarray) and results.ndim else np.full(batch.count, results)


@np.errstate(all="raise")
def _strictly(compute: OfColumns, columns: dict[bytes, Column]) -> Any:
    """Compute with numpy, but raise FloatingPointError where it would warn, as for a division by zero."""
    return compute(columns)


def _row_by_row(expression: Expression, batch: Batch, budget: Budget) -> Iterator[tuple[Batch, Column]]:
    """Evaluate an expression for each row, and yield pieces of the batch with their results.

    A piece ends when the budget calls for a pause, or when its results have become large.
    """
    evaluate = expression.evaluate
    units = expression.token_count + 2
    names = tuple(name for name in expression.names if name in batch.columns)  # a group has no matched terms
    rows = zip(*(values_of(batch.columns[name]) for name in names), batch.ranks.tolist(), strict=True)
    results: list[Value] = []
    start = size = 0
    for stop, values in enumerate(rows, 1):
        result = evaluate(dict(zip(names, values, strict=False)), budget)
        results.append(result if result == result else math.nan)  # as one object, so that it forms one group
        size += VALUE_BYTES if type(result) is float else size_of(result)
        if budget.spend(units) or size > _MAX_BYTES_AT_ONCE or stop == batch.count:
            budget.spend(0, size)
            budget.hold(size)
            yield batch.sliced(start, stop), results
            budget.release(size)
            start = stop
            size = 0
            results = []


@dataclass
class Apply:
    """The stage APPLY: adds a column with the result of an expression."""

    expression: Expression
    name: bytes

    def run(self, rows: Stream, budget: Budget) -> Stream:
        """Yield the rows with the new column. Items that are not batches are passed on."""
        for batch in rows:
            if type(batch) is not Batch:
                yield batch
                continue
            for piece, results in _evaluated(self.expression, batch, budget):
                yield Batch(piece.ranks, {**piece.columns, self.name: results})
                yield None


@dataclass
class Filter:
    """The stage FILTER: keeps the rows for which an expression is true, and counts both kinds."""

    expression: Expression
    passed: int = 0
    dropped: int = 0

    def run(self, rows: Stream, budget: Budget) -> Stream:
        """Yield the rows that pass. Items that are not batches are passed on."""
        for batch in rows:
            if type(batch) is not Batch:
                yield batch
                continue
            for piece, results in _evaluated(self.expression, batch, budget):
                truths = np.array(list(map(bool, results))) if isinstance(results, list) else results
                kept = truths.nonzero()[0]
                self.passed += len(kept)
                self.dropped += piece.count - len(kept)
                budget.spend(piece.work)
                if len(kept):
                    yield piece if len(kept) == piece.count else piece.taken(kept)
                yield None


@dataclass
class Reveal:
    """The stage for a LOAD of fields that earlier stages took from the index.

    The document's own value came along in a hidden column, which now takes the place of the index's.
    """

    names: list[bytes] = field(default_factory=list)

    def run(self, rows: Stream, budget: Budget) -> Stream:
        """Rename the hidden columns of each batch. Items that are not batches are passed on."""
        for batch in rows:
            if type(batch) is Batch:
                columns = dict(batch.columns)
                for name in self.names:
                    columns[name] = columns.pop(HIDDEN + name)
                yield Batch(batch.ranks, columns)
            else:
                yield batch


Stage: TypeAlias = Apply | Filter | Reveal | Group | Arrange


def instances(stages: Sequence[Stage], rng: Random) -> list[Stage]:
    """Return the stages for one request. Requests share a plan, so each gets its own stateful stages."""
    own = list(stages)
    for position, stage in enumerate(stages):
        if type(stage) is Group:
            own[position] = stage.instance(rng)
        elif type(stage) is Filter:
            own[position] = Filter(stage.expression)
    return own


def run_stages(stages: Sequence[Stage], rows: Stream, budget: Budget) -> Stream:
    for stage in stages:
        rows = stage.run(rows, budget)
    return rows


def total_after(stages: Sequence[Stage], matches: int) -> int:
    """Return the count that a reply begins with: the matches or groups, less what FILTER has dropped.

    LIMIT does not lower it, unless a later FILTER drops rows. Then it is the number that passed.
    """
    total = matches
    is_limited = False
    for stage in stages:
        if isinstance(stage, Group):
            total = stage.count
            is_limited = False
        elif isinstance(stage, Arrange):
            is_limited = True
        elif isinstance(stage, Filter) and stage.dropped:
            total = stage.passed if is_limited else total - stage.dropped
    return total
