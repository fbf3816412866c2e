"""The values in a row, and how they convert and compare."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, TypeAlias

from shoal.node.modules.search.words import rounded, shown, to_number
from shoal.plugin import CommandError, Reply

Value: TypeAlias = "bytes | float | list[Value] | None"
Row: TypeAlias = dict[bytes, Any]
"""A document that lacks a field has no entry for it."""
ReadOnlyRow: TypeAlias = Mapping[bytes, Any]


def as_number(value: Value) -> float | None:
    if isinstance(value, float):
        return value
    return to_number(value) if isinstance(value, bytes) else None


def as_text(value: Value) -> bytes:
    if isinstance(value, float):
        return rounded(value)
    return value if isinstance(value, bytes) else b""


def as_reply(value: Value) -> Reply:
    if isinstance(value, float):
        return rounded(value)
    return [as_reply(each) for each in value] if isinstance(value, list) else value


def hashable(value: Value) -> object:
    return tuple(map(hashable, value)) if isinstance(value, list) else value


def sort_key(value: Value) -> tuple[int, Any]:
    """Order values of any kinds: numbers, then strings, then arrays."""
    if isinstance(value, float):
        return (0, value) if value == value else (0, -math.inf)
    if isinstance(value, list):
        return 2, [sort_key(each) for each in value]
    return (3, 0) if value is None else (1, value)


def comparable(left: Value, right: Value) -> tuple[Any, Any]:
    """Prepare two values for `<`. A string is converted if the other one is a number."""
    if type(left) is type(right) and not isinstance(left, list):
        return left, right
    if isinstance(left, list) or isinstance(right, list):
        return sort_key(left), sort_key(right)
    numbers = as_number(left), as_number(right)
    if None in numbers:
        text = left if isinstance(left, bytes) else right
        raise CommandError(f"Error converting string '{shown(as_text(text))}' to number")
    return numbers
