"""The functions of REDUCE. Each computes one value from the rows of a group."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from random import Random
from typing import TypeAlias

import numpy as np

from shoal.node.modules.search.aggregation.values import Row, Value, as_number, hashable, sort_key
from shoal.node.modules.search.words import Words, shown, unsupported
from shoal.plugin import CommandError

MAX_SAMPLE = 1000

Reduce: TypeAlias = Callable[[list[Row]], Value]


def _numbers(rows: list[Row], name: bytes) -> list[float]:
    return [number for row in rows if (number := as_number(row.get(name))) is not None]


def _present(rows: list[Row], name: bytes) -> list[Value]:
    return [value for row in rows if (value := row.get(name)) is not None]


def _deviation(numbers: list[float]) -> float:
    with np.errstate(all="ignore"):
        return float(np.std(numbers, ddof=1)) if len(numbers) > 1 else 0.0


def _distinct_elements(values: list[Value]) -> Value:
    elements = (each for value in values for each in (value if isinstance(value, list) else [value]))
    return list({hashable(each): each for each in elements}.values())


_OF_NUMBERS: dict[bytes, Callable[[list[float]], float]] = {
    b"SUM": lambda numbers: sum(numbers, 0.0),
    b"AVG": lambda numbers: sum(numbers) / len(numbers) if numbers else math.nan,
    b"MIN": lambda numbers: min(numbers, default=math.inf),
    b"MAX": lambda numbers: max(numbers, default=-math.inf),
    b"STDDEV": _deviation,
}
_OF_VALUES: dict[bytes, Callable[[list[Value]], Value]] = {
    b"COUNT_DISTINCT": lambda values: float(len(set(map(hashable, values)))),
    b"COUNT_DISTINCTISH": lambda values: float(len(set(map(hashable, values)))),
    b"TOLIST": _distinct_elements,
}


def parse_reducer(
    kind: bytes, arguments: Sequence[bytes], use: Callable[[bytes], bytes], rng: Random
) -> Reduce:
    """`use` checks the name of a field that the reducer reads, and returns it without `@`."""
    words, option, keyword = Words(arguments), shown(kind), kind.upper()
    if keyword == b"COUNT":
        reduce: Reduce = lambda rows: float(len(rows))  # noqa: E731
    elif keyword in (*_OF_NUMBERS, *_OF_VALUES, b"QUANTILE", b"RANDOM_SAMPLE", b"FIRST_VALUE"):
        reduce = _of_field(keyword, use(words.take(option)), words, use, rng)
    else:
        raise unsupported(kind) if keyword == b"COLLECT" else CommandError(f"No such reducer: {option}")
    if words:
        raise CommandError(f"Unknown argument `{shown(words.take(option))}` for {option}")
    return reduce


def _of_field(kind: bytes, name: bytes, words: Words, use: Callable[[bytes], bytes], rng: Random) -> Reduce:
    if kind in _OF_NUMBERS:
        return lambda rows: _OF_NUMBERS[kind](_numbers(rows, name))
    if kind in _OF_VALUES:
        return lambda rows: _OF_VALUES[kind](_present(rows, name))
    if kind == b"QUANTILE":
        fraction = words.number("QUANTILE")
        if not 0 <= fraction <= 1:
            raise CommandError("Percentage must be between 0.0 and 1.0")
        if words:
            words.count("QUANTILE")  # a resolution, which an exact result does not need
        return lambda rows: _quantile(sorted(_numbers(rows, name)), fraction)
    if kind == b"RANDOM_SAMPLE":
        size = words.count("RANDOM_SAMPLE", 0, MAX_SAMPLE)
        return lambda rows: rng.sample(values := _present(rows, name), min(size, len(values)))
    if not words.skip(b"BY"):
        return lambda rows: rows[0].get(name)
    by = use(words.take("FIRST_VALUE"))
    best = max if not words.skip(b"ASC") and words.skip(b"DESC") else min

    def first_value(rows: list[Row]) -> Value:
        ranked = [row for row in rows if row.get(by) is not None] or rows
        first: Value = best(ranked, key=lambda row: sort_key(row.get(by))).get(name)
        return first

    return first_value


def _quantile(numbers: list[float], fraction: float) -> float:
    return numbers[max(math.ceil(fraction * len(numbers)) - 1, 0)] if numbers else math.nan
