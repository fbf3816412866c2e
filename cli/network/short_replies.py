"""Parse many short RESP2 replies by splitting their bytes into lines: the fast path of replies.py.

Each function stops before the first value that is long, incomplete, malformed or has a line break in it.
It returns the values before that one, and their size in bytes.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

Scalar = bytes | int | None

_LINE_END = b"\r\n"
_MAX_INTEGER_BYTES = 20
_COMMON: dict[bytes, Scalar] = {b"+OK": b"OK", b"$-1": None}
_COMMON.update((b":%d" % number, number) for number in range(-2, 1024))
_STRING_LENGTHS = {b"$%d" % length: length for length in range(1024)}
_ARRAY_LENGTHS = {b"*%d" % length: length for length in range(64)}


def parse_scalars(data: bytes, at_most: int) -> tuple[list[Scalar], int]:
    first = data.partition(_LINE_END)[0]
    repeats = min(len(data) // len(first + _LINE_END), at_most)
    if first in _COMMON and data.startswith(run := (first + _LINE_END) * repeats):
        return [_COMMON[first]] * repeats, len(run)
    lines = data.split(_LINE_END, 2 * at_most)[:-1]
    values, used_lines = _take_scalars(iter(lines), at_most)
    return values, _size(lines[:used_lines])


def parse_flat_arrays(data: bytes) -> tuple[list[list[Scalar]], int]:
    lines = data.split(_LINE_END)[:-1]
    remaining = iter(lines)
    arrays = []
    used_lines = 0
    for line in remaining:
        if line not in _ARRAY_LENGTHS:
            break
        items, item_lines = _take_scalars(remaining, _ARRAY_LENGTHS[line])
        if len(items) < _ARRAY_LENGTHS[line]:
            break
        arrays.append(items)
        used_lines += 1 + item_lines
    return arrays, _size(lines[:used_lines])


def _take_scalars(lines: Iterator[bytes], at_most: int) -> tuple[list[Scalar], int]:
    """Return the next values, and the number of their lines."""
    values: list[Scalar] = []
    strings = 0
    for line in islice(lines, at_most):
        if line in _COMMON:
            values.append(_COMMON[line])
        elif line in _STRING_LENGTHS:
            string = next(lines, None)
            if string is None or len(string) != _STRING_LENGTHS[line]:
                break
            values.append(string)
            strings += 1
        elif line[:1] == b":" and line[1:].isdigit() and len(line) <= _MAX_INTEGER_BYTES:
            values.append(int(line[1:]))
        elif line[:1] == b"+":
            values.append(line[1:])
        else:
            break
    return values, len(values) + strings


def _size(lines: list[bytes]) -> int:
    return len(b"".join(lines)) + len(_LINE_END) * len(lines)
