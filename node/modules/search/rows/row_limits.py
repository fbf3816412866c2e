"""Applies the directives that limit the rows of a reply, and the life of a cursor."""

from __future__ import annotations

from shoal.node.modules.search.aggregate_options import AggregateOptions
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.declarations import (
    CURSOR_MAX_IDLE,
    MAX_AGGREGATE_RESULTS,
    UNLIMITED,
)
from shoal.plugin import Call, CommandError


def _check(option: str, value: int, most: int) -> None:
    if value > most:
        raise CommandError(f"{option} exceeds maximum of {most}")


def search_limit(most: int, offset: int, limit: int, *, is_given: bool) -> int:
    """Return how many rows FT.SEARCH may have from the offset on."""
    if offset + limit <= most or most == UNLIMITED:
        return limit
    _check("LIMIT", limit * is_given, most)
    _check("OFFSET", offset, most)
    return most - offset


def limit_aggregation(call: Call, options: AggregateOptions) -> None:
    if options.cursor is not None:
        options.cursor = options.cursor[0], min(options.cursor[1], CURSOR_MAX_IDLE(call))
    if (most := MAX_AGGREGATE_RESULTS(call)) == UNLIMITED:
        return
    _check("LIMIT", options.largest_limit, most)
    if options.cursor is None:
        options.stages.append(Arrange(limit=most))
