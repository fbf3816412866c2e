"""Applies the directives that limit the rows of a reply."""

from __future__ import annotations

from shoal.node.modules.search.aggregate_options import AggregateOptions
from shoal.node.modules.search.aggregation.sorting import Arrange
from shoal.node.modules.search.declarations import (
    UNLIMITED,
)
from shoal.plugin import CommandError


def _check(option: str, value: int, most: int) -> None:
    if value > most:
        raise CommandError(f"{option} exceeds maximum of {most}")


def check_offset(offset: int, limit: int | None) -> None:
    """Refuse an offset without rows, as Redis 8 does. Redis Stack gives the count."""
    if offset and not limit:
        raise CommandError("The `offset` of the LIMIT must be 0 when `num` is 0")


def check_offsets(options: AggregateOptions) -> None:
    for stage in options.stages:
        if isinstance(stage, Arrange):
            check_offset(stage.offset, stage.limit)


def search_limit(most: int, offset: int, limit: int, *, is_given: bool) -> int:
    """Return how many rows FT.SEARCH may have from the offset on, so that it ends within the first `most`.

    An offset beyond `most` is an error, and so is a larger limit that the client has given.
    """
    if offset + limit <= most or most == UNLIMITED:
        return limit
    _check("LIMIT", limit * is_given, most)
    _check("OFFSET", offset, most)
    return most - offset


def limit_aggregation(most: int, options: AggregateOptions) -> None:
    """Apply `search-max-aggregate-results`: refuse a larger LIMIT, and cap a reply that has no cursor."""
    if most == UNLIMITED:
        return
    _check("LIMIT", options.largest_limit, most)
    if options.cursor is None:
        options.stages.append(Arrange(limit=most))
