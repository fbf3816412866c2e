"""Shrinks the batches and steps of search, so that small indexes take every path."""

from __future__ import annotations

from shoal.node.modules.search import aggregating
from shoal.node.modules.search.aggregation import batches, grouping, output, reducers, sorting
from shoal.node.modules.search.rows import paging, reading, row_replies
from shoal.node.server.jobs import stepping


def use_small_steps(monkeypatch, rows=16):
    """A few hundred documents then take every path that a million do."""
    for module in (batches, reading, aggregating, grouping):
        monkeypatch.setattr(module, "MAX_ROWS", rows)
    for module in (grouping, reducers):
        monkeypatch.setattr(module, "MAX_TABLE_SIZE", 7)
    for module in (output, paging):
        monkeypatch.setattr(module, "PART_BYTES", 200)
    for module in (output, row_replies):
        monkeypatch.setattr(module, "MAX_BYTES_AT_ONCE", 600)
    monkeypatch.setattr("shoal.node.modules.search.rows.loading.MIN_CODED", 2)
    monkeypatch.setattr(output, "_ITEMS_AT_ONCE", 8)
    monkeypatch.setattr(sorting, "_SAMPLES_PER_BUCKET", 4)
    monkeypatch.setattr(aggregating, "STEP_UNITS", 1)
    monkeypatch.setattr(stepping, "MAX_STEPS_PER_SLICE", 1)
