# cython: annotation_typing=False
"""Reads samples from arguments, and writes them as RESP. In C, `data` and `out` have no bounds checks."""

from __future__ import annotations

import math
from array import array
from collections.abc import Sequence
from typing import Any

from msgspec import json

from shoal.node.modules.time_series import sample_casts

_ZERO, _NINE, _POINT, _MINUS, _PLUS, _COMMA, _SMALL_E, _CAPITAL_E, _CR, _LF = b"09.-+,eE\r\n"
_MAX_TIMESTAMP = 0x7FFFFFFFFFFFFFFF
_MAX_SAMPLE_BYTES = 72
_MAX_WHOLE = 2.0**62
_NAN = float("nan")
_ONE_WORD, _ONE_DOUBLE = array("Q", [0]), array("d", [0])
_LINES = [b"%d\r\n" % number for number in range(256)]
_as_json = json.Encoder().encode
"""It finds the shortest digits of a double about ten times faster than `repr`."""


def parse_timestamp(text: bytes) -> int:
    """Return a timestamp, or -1 for any other text."""
    data, size, number = text, len(text), 0
    if not 0 < size <= 19 or _end_of_digits(data, 0, size) < size or (size > 1 and data[0] == _ZERO):
        return -1
    for at in range(size):
        number = number * 10 + (data[at] - _ZERO)
    if number > _MAX_TIMESTAMP:
        return -1
    return number


def parse_value(text: bytes) -> float:
    """Return a finite number that is written as in JSON, or NaN for any other text."""
    data, size = text, len(text)
    start = 1 if size and data[0] == _MINUS else 0
    at = _end_of_digits(data, start, size)
    if at == start or (at > start + 1 and data[start] == _ZERO):
        return _NAN
    if at < size and data[at] == _POINT:
        start = at + 1
        at = _end_of_digits(data, start, size)
    if start < at < size - 1 and data[at] in (_SMALL_E, _CAPITAL_E):
        start = at + 2 if data[at + 1] in (_PLUS, _MINUS) else at + 1
        at = _end_of_digits(data, start, size)
    if at == start or at < size:
        return _NAN
    value = float(text)
    return _NAN if math.isinf(value) else value


def _end_of_digits(data: bytes, at: int, size: int) -> int:
    while at < size and _ZERO <= data[at] <= _NINE:
        at += 1
    return at


def value_text(value: float) -> bytes:
    """Return a value as RESP2 has it."""
    if 1 <= abs(value) < 1e15:  # JSON has these in the same way, but for `.0`
        return _as_json(value)[:-2] if value == math.floor(value) else _as_json(value)
    values = _ONE_DOUBLE[:]
    values[0] = value
    return frame_samples(_ONE_WORD, values, 2)[len(b"*2\r\n:0\r\n+") : -2]


def frame_series(rows: Sequence[Sequence[Any]], endings: list[bytes], ending_size: int, resp: int) -> bytes:
    """Encode rows that begin with a key and labels. Each has an ending, with its further elements."""
    framed = [b"%" if resp == 3 else b"*", _line(len(rows))]
    header = b"*" + _line(ending_size + (1 if resp == 3 else 2))
    for index in range(len(rows)):
        key, labels = rows[index][0], rows[index][1]
        if resp == 3:
            parts = [b"$", _line(len(key)), key, b"\r\n", header, b"%", _line(len(labels))]
        else:
            parts = [header, b"$", _line(len(key)), key, b"\r\n*", _line(len(labels))]
        for name, value in labels:
            parts += b"$" if resp == 3 else b"*2\r\n$", _line(len(name)), name
            if value is None:
                parts.append(b"\r\n_\r\n" if resp == 3 else b"\r\n$-1\r\n")
            else:
                parts += b"\r\n$", _line(len(value)), value, b"\r\n"
        framed += b"".join(parts), endings[index]  # one join of all would take 80 bytes for each part
    return b"".join(framed)


def _line(number: int) -> bytes:
    return _LINES[number] if number < len(_LINES) else b"%d\r\n" % number


def frame_each(samples: list[Any], resp: int) -> list[bytes]:
    """Encode each sample by itself. None becomes an empty array."""
    times, values = _ONE_WORD * len(samples), _ONE_DOUBLE * len(samples)
    time_at, value_at = sample_casts.words(times), sample_casts.doubles(values)
    for index in range(len(samples)):
        if samples[index]:
            time_at[index], value_at[index] = samples[index]
    framed = frame_samples(times, values, resp).split(b"*")  # only their headers have a star
    return [b"*" + framed[at + 1] if samples[at] else b"*0\r\n" for at in range(len(samples))]


def frame_samples(times: array[int], values: array[float], resp: int) -> bytes:
    """Encode each sample as an array of two."""
    numbers = _as_json(values.tolist())
    time_at, value_at = sample_casts.words(times), sample_casts.doubles(values)
    count = min(len(times), len(values))
    framed = bytearray(count * _MAX_SAMPLE_BYTES)
    data, size, start, out, at = numbers, len(numbers) - 1, 1, framed, 0
    for index in range(count):
        end = start
        while end < size and data[end] != _COMMA:
            end += 1
        time, value = min(time_at[index], _MAX_TIMESTAMP), value_at[index]
        at = _write_digits(out, _write(out, at, b"*2\r\n:"), time, _length_of(time))
        out[at], out[at + 1], out[at + 2] = _CR, _LF, _COMMA if resp == 3 else _PLUS
        at += 3
        if math.isnan(value):
            at = _write(out, at, b"nan" if resp == 3 else b"NaN")
        else:
            if sample_casts.bits_of(value) >> 63:
                out[at] = _MINUS
                at += 1
            if math.isinf(value):
                at = _write(out, at, b"inf" if resp == 3 else b"Infinity")
            else:
                at = _write_number(out, at, data, start, end, abs(value), resp)
        out[at], out[at + 1] = _CR, _LF
        at += 2
        start = end + 1
    return bytes(out[:at])


def _write_number(out: bytearray, at: int, data: bytes, start: int, end: int, value: float, resp: int) -> int:
    """Write a number of JSON as Redis does. RESP2 has `2.5E-1` where RESP3 has `0.25`."""
    if value < 1e15 and value == math.floor(value):
        digits = int(value)
        return _write_digits(out, at, digits, _length_of(digits))
    digits = power = exponent = is_fraction = 0
    while start < end and data[start] != _SMALL_E:
        if data[start] >= _ZERO:
            digits = digits * 10 + (data[start] - _ZERO)
            power -= is_fraction
        elif data[start] == _POINT:
            is_fraction = 1
        start += 1
    for index in range(start + 1, end):
        if data[index] >= _ZERO:
            exponent = exponent * 10 + (data[index] - _ZERO)
    power += -exponent if value < 1 else exponent
    while digits and digits % 10 == 0:
        digits //= 10
        power += 1
    length = _length_of(digits)
    exponent = power + length - 1
    if resp != 3:
        is_plain = 0 <= exponent < 16
    else:
        is_plain = -6 <= power <= 7 or -3 <= exponent <= 3 or (0 < power < 19 and value <= _MAX_WHOLE)
    if is_plain and power >= 0:
        return _write_digits(out, _write_digits(out, at, digits, length), 0, power)
    if is_plain:
        return _write_decimal(out, at, digits, max(length, 1 - power), -power)
    at = _write_decimal(out, at, digits, length, length - 1)
    at = _write(out, at, b"e" if resp == 3 else b"E")
    if exponent < 0 or resp == 3:
        at = _write(out, at, b"-" if exponent < 0 else b"+")
    return _write_digits(out, at, abs(exponent), _length_of(abs(exponent)))


def _length_of(number: int) -> int:
    length, limit = 1, 10
    while length < 19 and number >= limit:
        length, limit = length + 1, limit * 10
    return length


def _write(out: bytearray, at: int, text: bytes) -> int:
    data, size = text, len(text)
    for index in range(size):
        out[at + index] = data[index]
    return at + size


def _write_digits(out: bytearray, at: int, number: int, length: int) -> int:
    for index in range(at + length - 1, at - 1, -1):
        out[index] = _ZERO + number % 10
        number //= 10
    return at + length


def _write_decimal(out: bytearray, at: int, number: int, length: int, decimals: int) -> int:
    end = _write_digits(out, at, number, length)
    if not decimals:
        return end
    for index in range(end, end - decimals, -1):
        out[index] = out[index - 1]
    out[end - decimals] = _POINT
    return end + 1
