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
"""How many strings numpy compares for one unit of work."""


def from_json(value: Any) -> Value:
    """Convert a decoded JSON attribute to an operand. Booleans become numbers, and objects become null.

    A list within a list counts as 0.
    """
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
    """Return the number that a value stands for. It is 0 for null, a list, or a string that is no number."""
    if type(value) is float:
        return value
    try:
        # Unlike C, Python would accept underscores between digits.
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
        """Whether the list holds `value`, which stands for `number` in arithmetic.

        Two strings are compared as such, and null equals only null. Other pairs are compared as numbers.
        """
        if value is None or type(value) is bytes:
            return value in self._values or (value is not None and number in self._values)
        return number in self._values or number in self._numbers_of_texts


class Column:
    """An operand: a value for each element that is tested, or one for all.

    If `values` is None, they are all numbers. Otherwise `numbers` is derived from them when it is needed.
    """

    def __init__(self, numbers: Array | None, values: list[Value] | None = None) -> None:
        self.values = values
        if numbers is not None:
            self.numbers = numbers  # takes the place of the cached property

    @classmethod
    def of(cls, values: list[Value]) -> Column:
        """Return a column of these values, which is purely numeric if they are all numbers."""
        return cls(np.array(values)) if {*map(type, values)} == {float} else cls(None, values)

    @cached_property
    def numbers(self) -> Array:
        return np.array([*map(_number, self.values or ())])

    @property
    def truths(self) -> Array:
        """Each value as a boolean. Zero, null and the empty string are false."""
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
        """The length of the strings, averaged over all values. It estimates the work of comparing them."""
        values = self.values or [None]
        return sum(len(each) for each in values if type(each) is bytes) // len(values)

    def __len__(self) -> int:
        return len(self.numbers if self.values is None else self.values)

    def each(self, rows: int) -> Iterator[tuple[Value, float]]:
        """Yield each row's value and the number that it stands for. A single value is repeated."""
        numbers = self.numbers.tolist()
        pairs = zip(self.values or numbers, numbers, strict=True)
        return pairs if len(numbers) == rows else repeat(next(pairs), rows)


Operation: TypeAlias = Callable[[Column, Column, Budget], Array]


def _rows(left: Column, right: Column, budget: Budget, per_unit: int = 1) -> int:
    """Charge the work of comparing two columns, and return their number of rows.

    `per_unit` rows cost one unit. A comparison of two strings ends with the shorter one.
    """
    rows = max(len(left), len(right))
    budget.spend(rows // per_unit, rows * min(left.mean_bytes, right.mean_bytes))
    return rows


def are_equal(left: Column, right: Column, budget: Budget) -> Array:
    """Evaluate `==` for each row.

    Two strings are compared as such, and null equals only null. Other pairs are compared as numbers.
    """
    equal: Array
    if left.values is None and right.values is None:
        equal = left.numbers == right.numbers
    elif left.texts is not None and right.texts is not None:
        _rows(left, right, budget, _ROWS_PER_UNIT)
        equal = left.texts == right.texts
    else:
        rows = _rows(left, right, budget)
        equal = np.array([
            one == other if one is None or other is None or type(one) is type(other) is bytes
            else one_number == other_number
            for (one, one_number), (other, other_number)
            in zip(left.each(rows), right.each(rows), strict=True)
        ])  # fmt: skip
    return equal


def are_in(left: Column, right: Column, budget: Budget) -> Array:
    """Evaluate `in` for each row: whether the left value is in a list, or is a substring of a string."""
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
