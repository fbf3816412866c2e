"""The values and operators of FILTER expressions.

An operator works on the values of many elements at once. So numpy does the arithmetic, as C would: a division
by zero or an overflow gives infinity or NaN.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import repeat
from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray

from shoal.plugin import Budget

Value: TypeAlias = "float | bytes | Choices | None"
Array: TypeAlias = NDArray[Any]

_ROWS_PER_UNIT = 16
"""Of work, where numpy compares strings."""


def from_json(value: Any) -> Value:
    if type(value) is str:
        return value.encode()
    if type(value) is list:
        return Choices(0.0 if type(each) is list else from_json(each) for each in value)
    if value is None or type(value) is dict:
        return None
    try:
        return float(value)
    except OverflowError:
        return math.inf if value > 0 else -math.inf


def _number(value: Value) -> float:
    if type(value) is float:
        return value
    try:
        return float(value) if type(value) is bytes and b"_" not in value else 0.0
    except ValueError:
        return 0.0


class Choices:
    """A list. As a number it is 0, and only `in` looks inside."""

    def __init__(self, values: Iterable[Value]) -> None:
        self._values = set(values)

    @cached_property
    def _numbers_of_texts(self) -> set[float]:
        return {_number(each) for each in self._values if type(each) is bytes}

    def has(self, value: Value, number: float) -> bool:
        """Two strings are compared as such. Other values are compared as numbers, except null."""
        if value is None or type(value) is bytes:
            return value in self._values or (value is not None and number in self._values)
        return number in self._values or number in self._numbers_of_texts


class Column:
    """A value for each element, or one for all. Without `values`, they are all numbers."""

    def __init__(self, numbers: Array | None, values: list[Value] | None = None) -> None:
        self.values = values
        if numbers is not None:
            self.numbers = numbers

    @classmethod
    def of(cls, values: list[Value]) -> Column:
        return cls(np.array(values)) if {*map(type, values)} == {float} else cls(None, values)

    @cached_property
    def numbers(self) -> Array:
        return np.array([*map(_number, self.values or ())])

    @property
    def truths(self) -> Array:
        return self.numbers.astype(np.bool_) if self.values is None else self._truths_of_values

    @cached_property
    def _truths_of_values(self) -> Array:
        return np.array([*map(bool, self.values or ())])

    @cached_property
    def texts(self) -> Array | None:
        """The values, if they are all strings."""
        return np.array(self.values, object) if {*map(type, self.values or ())} == {bytes} else None

    @cached_property
    def mean_bytes(self) -> int:
        values = self.values or [None]
        return sum(len(each) for each in values if type(each) is bytes) // len(values)

    def __len__(self) -> int:
        return len(self.numbers if self.values is None else self.values)

    def each(self, rows: int) -> Iterator[tuple[Value, float]]:
        """Yield the value of each row, and the number that it stands for."""
        numbers = self.numbers.tolist()
        pairs = zip(self.values or numbers, numbers, strict=True)
        return pairs if len(numbers) == rows else repeat(next(pairs), rows)


Operation: TypeAlias = Callable[[Column, Column, Budget], Array]


def _rows(left: Column, right: Column, budget: Budget, per_unit: int = 1) -> int:
    """Spend the work of comparing the values, which ends with the shorter one, and return their number."""
    rows = max(len(left), len(right))
    budget.spend(rows // per_unit, rows * min(left.mean_bytes, right.mean_bytes))
    return rows


def are_equal(left: Column, right: Column, budget: Budget) -> Array:
    equal: Array
    if left.values is None and right.values is None:
        equal = left.numbers == right.numbers
    elif left.texts is not None and right.texts is not None:
        _rows(left, right, budget, _ROWS_PER_UNIT)
        equal = left.texts == right.texts
    else:
        rows = _rows(left, right, budget)
        equal = np.array([
            one == other if one is None or other is None or type(one) is type(other) is bytes else x == y
            for (one, x), (other, y) in zip(left.each(rows), right.each(rows), strict=True)
        ])  # fmt: skip
    return equal


def are_in(left: Column, right: Column, budget: Budget) -> Array:
    rows = _rows(left, right, budget)
    budget.spend(0, rows * right.mean_bytes)
    return np.array([
        whole.has(part, number) if type(whole) is Choices
        else type(part) is bytes and type(whole) is bytes and part in whole
        for (part, number), (whole, _) in zip(left.each(rows), right.each(rows), strict=True)
    ])  # fmt: skip


def on_numbers(function: Callable[[Array, Array], Array]) -> Operation:
    return lambda left, right, budget: function(left.numbers, right.numbers)


def on_truths(function: Callable[[Array, Array], Array]) -> Operation:
    return lambda left, right, budget: function(left.truths, right.truths)
