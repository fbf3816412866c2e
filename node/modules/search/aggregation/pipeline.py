"""The stages of FT.AGGREGATE. Each takes all rows and returns the new ones."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice, product
from typing import TypeAlias, TypeVar

from shoal.node.modules.search.aggregation.expressions import Expression
from shoal.node.modules.search.aggregation.reducers import Reduce
from shoal.node.modules.search.aggregation.values import Row, hashable, sort_key

T = TypeVar("T")
Check: TypeAlias = Callable[[], None]

DEFAULT_SORTED_ROWS = 10

_BATCH = 64


def checked(items: Iterable[T], check: Check) -> Iterator[T]:
    """Yield the items, and check the timeout now and then."""
    remaining = iter(items)
    while batch := list(islice(remaining, _BATCH)):
        check()
        yield from batch


@dataclass
class Apply:
    expression: Expression
    name: bytes

    def run(self, rows: list[Row], check: Check) -> list[Row]:
        evaluate = self.expression.evaluate
        for row in checked(rows, check):
            row[self.name] = evaluate(row)
        return rows


@dataclass
class Filter:
    expression: Expression

    def run(self, rows: list[Row], check: Check) -> list[Row]:
        return list(filter(self.expression.evaluate, checked(rows, check)))


@dataclass
class Group:
    names: list[bytes]
    reducers: dict[bytes, Reduce]

    def run(self, rows: list[Row], check: Check) -> list[Row]:
        groups: dict[tuple[object, ...], list[Row]] = {}
        for row in checked(rows, check):
            values = tuple(map(row.get, self.names))
            if list not in map(type, values):
                groups.setdefault(values, []).append(row)
                continue
            # A row is in the group of each element of an array.
            choices = [
                map(hashable, value or [None]) if isinstance(value, list) else [value] for value in values
            ]
            for choice in checked(product(*choices), check):
                groups.setdefault(choice, []).append(row)
        results = [
            dict(zip(self.names, map(_listed, values), strict=True)) for values in checked(groups, check)
        ]
        for name, reduce in self.reducers.items():
            for result, members in checked(zip(results, groups.values(), strict=True), check):
                result[name] = reduce(members)
        return results


def _listed(value: object) -> object:
    return list(map(_listed, value)) if isinstance(value, tuple) else value


@dataclass
class Arrange:
    """SORTBY and LIMIT."""

    keys: list[tuple[bytes, bool]] = field(default_factory=list)
    """Each name, and whether its order is descending."""
    offset: int = 0
    limit: int | None = None

    def run(self, rows: list[Row], check: Check) -> list[Row]:
        if self.keys and self.keys[-1][1]:
            rows.reverse()  # as in Redis, the last direction also decides among equal rows
        for name, is_descending in reversed(self.keys):
            rows = _sorted(rows, name, is_descending, check)
        return rows[self.offset : None if self.limit is None else self.offset + self.limit]


def _sorted(rows: list[Row], name: bytes, is_descending: bool, check: Check) -> list[Row]:
    """Rows without the value are last in both directions."""
    present = [row for row in checked(rows, check) if row.get(name) is not None]
    values = [row[name] for row in present]
    if set(map(type, values)) not in ({bytes}, {float}) or any(value != value for value in values):
        values = list(map(sort_key, checked(values, check)))
    order = sorted(range(len(present)), key=values.__getitem__, reverse=is_descending)
    return [*map(present.__getitem__, order), *(row for row in rows if row.get(name) is None)]


Stage: TypeAlias = Apply | Filter | Group | Arrange
