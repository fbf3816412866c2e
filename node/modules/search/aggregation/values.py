"""The values in a row, and how they convert and compare."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Any, TypeAlias

from shoal.node.modules.search.words import rounded, shown, to_number
from shoal.plugin import CommandError, Reply

Value: TypeAlias = "bytes | float | list[Value] | None"
Row: TypeAlias = Mapping[bytes, Any]

VALUE_BYTES = 44
"""What a value and its place in a list take, apart from any text."""


class Shown:
    """A value that a reply shows as another `text`.

    From dialect 3 on, stages use the first value of a JSON path, and a reply shows all of them.
    """

    text: bytes


class ShownText(Shown, bytes):
    pass


class ShownNumber(Shown, float):
    pass


def shown_as(value: bytes | float, text: bytes) -> Value:
    """Return a value that stages use as `value`, and that a reply shows as `text`."""
    result = ShownText(value) if isinstance(value, bytes) else ShownNumber(value)
    result.text = text
    return result


class Array(list[Value]):
    """A list that may be long. It knows its size, because adding that up would stall the node."""

    __slots__ = ("size",)

    def __init__(self, values: Iterable[Value], size: int) -> None:
        super().__init__(values)
        self.size = size


def size_of(value: Value) -> int:
    """Estimate the bytes that a value takes."""
    if type(value) is Array:
        return 2 * VALUE_BYTES + value.size
    if isinstance(value, Shown):
        return 8 * VALUE_BYTES + 2 * len(value.text)
    if isinstance(value, bytes):
        return VALUE_BYTES + len(value)
    return 2 * VALUE_BYTES + sum(map(size_of, value)) if isinstance(value, list) else VALUE_BYTES


def as_number(value: Value) -> float | None:
    if isinstance(value, float):
        return value
    return to_number(value) if isinstance(value, bytes) else None


def as_text(value: Value) -> bytes:
    if isinstance(value, float):
        return rounded(value)
    return value if isinstance(value, bytes) else b""


def as_reply(value: Value) -> Reply:
    """Return a value as a reply shows it. A number becomes text."""
    if isinstance(value, Shown):
        return value.text
    if isinstance(value, float):
        return rounded(value)
    return [as_reply(each) for each in value] if isinstance(value, list) else value


def hashable(value: Value) -> object:
    return tuple(map(hashable, value)) if isinstance(value, list) else value


def sort_key(value: Value) -> tuple[int, Any]:
    """Return a key that orders values of any kinds: numbers with NaN first, strings, arrays, and null."""
    if isinstance(value, float):
        return (0, value) if value == value else (0, -math.inf)
    if isinstance(value, list):
        return 2, tuple(map(sort_key, value))
    return (3, 0) if value is None else (1, value)


def are_alike(left: Value, right: Value) -> bool:
    """Whether both are numbers, or both strings."""
    return isinstance(right, float if isinstance(left, float) else bytes) and isinstance(left, float | bytes)


def comparable(left: Value, right: Value) -> tuple[Any, Any]:
    """Prepare two values for `<`. A string is converted if the other one is a number."""
    if are_alike(left, right):
        return left, right
    if isinstance(left, list) or isinstance(right, list):
        return sort_key(left), sort_key(right)
    numbers = as_number(left), as_number(right)
    if None in numbers:
        text = left if isinstance(left, bytes) else right
        raise CommandError(f"Error converting string '{shown(as_text(text))}' to number")
    return numbers
