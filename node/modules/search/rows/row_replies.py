"""Encodes the rows of an aggregation for its client.

The column `EVERYTHING` has the names and values of LOAD *. A `Shown` value carries the JSON text of all
values of its path. `options.places` orders the fields, and `options.computed` names those that stages have
made.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Any

from shoal.node.modules.search.aggregate_options import AggregateOptions
from shoal.node.modules.search.aggregate_plan import ROW_SCORE
from shoal.node.modules.search.aggregating import Aggregation
from shoal.node.modules.search.aggregation.batches import Batch, Column, replies_of, values_of
from shoal.node.modules.search.aggregation.output import MAX_BYTES_AT_ONCE, Output
from shoal.node.modules.search.aggregation.values import Shown, Value
from shoal.node.modules.search.index.loops import row_loops
from shoal.node.modules.search.rows.loading import EVERYTHING
from shoal.node.modules.search.showing.expanding import expanded
from shoal.plugin import Budget, Encodable, Reply, encode_reply


def items_per_row(options: AggregateOptions) -> int:
    """Return how many items a row adds to a reply in RESP2, where the parts of all rows form one array."""
    return options.with_scores + options.with_sort_keys + (not options.no_content)


def write_rows(batch: Batch, output: Output, query: Aggregation) -> Iterator[None]:
    """Encode a batch of rows into the output. Yields where the query may pause.

    A small batch is encoded in one call, and a large one item by item.
    """
    options = query.options
    protocol = output.protocol
    size = batch.size() + batch.count * (sum(map(len, batch.columns)) + 16 * len(batch.columns))
    is_small = size <= MAX_BYTES_AT_ONCE
    parts: dict[bytes, list[Any]] = {}
    if options.with_scores:
        scores = values_of(batch.columns.get(ROW_SCORE, [0.0] * batch.count))  # a group has none
        # `Output.write` would round them like the fields.
        parts[b"score"] = (
            scores if is_small else [Encodable.of_parts([encode_reply(each, protocol)]) for each in scores]
        )
    if options.with_sort_keys:
        parts[b"sortkey"] = _sort_keys(batch, options)
    if options.expands_json and not options.no_content:
        parts[b"extra_attributes"] = yield from _expanded_fields(batch, query)
    elif not options.no_content:
        parts[b"extra_attributes"] = _fields(batch, options, replies_of if is_small else values_of)
    # `Output.write` charges for the bytes of a large batch itself.
    query.budget.spend(2 * batch.count * (len(batch.columns) + 1), size * is_small)
    if protocol == 3 and not query.has_bare_rows:
        items = row_loops.result_maps(parts, batch.count)
    else:
        items = row_loops.result_array(0, parts, batch.count)[1:]  # without a total
    if is_small:
        output.add(encode_reply(items, protocol).partition(b"\n")[2])  # without their count
    else:
        for item in items:
            yield from output.write(item)
    yield


def _sort_keys(batch: Batch, options: AggregateOptions) -> list[bytes | None]:
    """Return each row's WITHSORTKEYS value: that of the first key of the last SORTBY, if there is one."""
    names = [stage.keys[0][0] for stage in options.final_arrangements() if stage.keys]
    return list(map(_marked, values_of(batch.columns[names[-1]]))) if names else [None] * batch.count


def _marked(value: Value) -> bytes | None:
    """Format a sort key: `#` before a number, and `$` before a string."""
    if isinstance(value, float):
        return b"#%.17g" % value
    return b"$" + value if isinstance(value, bytes) else None


def _fields(
    batch: Batch, options: AggregateOptions, listed: Callable[[Column], list[Any]]
) -> list[dict[bytes, Any]]:
    """Return the names and values that each row shows. `listed` converts a column to a list.

    A field that a document lacks is left out. A null that a stage has computed is shown.
    """
    rows = row_loops.field_maps(batch.columns, batch.count, options.places, options.computed, listed)
    if EVERYTHING in batch.columns:
        for row, words in zip(rows, values_of(batch.columns[EVERYTHING]), strict=True):
            _add_missing(row, words or ())
    return rows


def _add_missing(row: dict[bytes, Any], words: Any) -> None:
    """Add alternating names and values to a row, without replacing what it has."""
    pairs = iter(words)
    for name, value in zip(pairs, pairs, strict=True):
        row.setdefault(name, value)


def _expanded_fields(batch: Batch, query: Aggregation) -> Generator[None, None, list[Any]]:
    """Return the fields of each row for FORMAT EXPAND, with JSON decoded. Yields after each row."""
    rows = _fields(batch, query.options, values_of)
    has_root = EVERYTHING in batch.columns and b"$" not in query.options.places
    for row in rows:
        for name, value in row.items():
            row[name] = (expanded if has_root and name == b"$" else _expanded)(value, query.budget)
        yield
    return rows


def _expanded(value: Value, budget: Budget) -> Reply:
    """Convert a value for FORMAT EXPAND: a JSON path's text is decoded, and a whole number is an integer."""
    budget.spend()
    if isinstance(value, Shown):
        return expanded(value.text, budget)
    if isinstance(value, list):
        return [_expanded(each, budget) for each in value]
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) < 2**63 else value
