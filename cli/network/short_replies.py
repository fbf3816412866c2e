"""Parse many short RESP2 replies by splitting their bytes into lines: the fast path of replies.py.

Each function stops before the first value that is long, incomplete, malformed or has a line break in it.
It returns the values before that one, and their size in bytes.
"""

from __future__ import annotations

from itertools import islice

Scalar = bytes | int | None

_LINE_END = b"\r\n"
_MAX_INTEGER_BYTES = 20
_LONG_RUN = 16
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
    values, used_lines = _take_scalars(lines, at_most)
    return values, _size(lines[:used_lines])


def parse_flat_arrays(data: bytes) -> tuple[list[list[Scalar]], int]:
    lines = data.split(_LINE_END)[:-1]
    arrays = []
    used_lines = 0
    while used_lines < len(lines) and (length := _ARRAY_LENGTHS.get(lines[used_lines])) is not None:
        items, item_lines = _take_scalars(lines[used_lines + 1 : used_lines + 1 + 2 * length], length)
        if len(items) < length:
            break
        arrays.append(items)
        used_lines += 1 + item_lines
    return arrays, _size(lines[:used_lines])


def _take_scalars(lines: list[bytes], at_most: int) -> tuple[list[Scalar], int]:
    """Return the first values, and the number of their lines. There are at most two lines for each value."""
    if len(lines) >= _LONG_RUN and lines[0] in _STRING_LENGTHS:  # probably all strings, such as names of keys
        texts = lines[1::2]
        if list(map(len, texts)) == list(map(_STRING_LENGTHS.get, lines[:-1:2])):
            return [*texts], 2 * len(texts)
    values: list[Scalar] = []
    strings = 0
    remaining = iter(lines)
    for line in islice(remaining, at_most):
        if line in _COMMON:
            values.append(_COMMON[line])
        elif line in _STRING_LENGTHS:
            string = next(remaining, None)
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
