"""The FILTER expressions of VSIM, such as `.year >= 1980 and .genre in ["drama", "crime"]`.

An expression becomes a list of steps in postfix order, so neither parsing nor testing is recursive.

Source: Redis's "Filter expressions" page.

A `Column` (`filter_columns.py`) has an operand's value for each element that is tested, or one for all.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Any, NamedTuple

import msgspec
import numpy as np

from shoal.node.modules.vector_sets.filter_columns import (
    Choices,
    Column,
    Operation,
    Value,
    are_equal,
    are_in,
    from_json,
    on_numbers,
    on_truths,
)
from shoal.plugin import Budget, CommandError

MAX_BYTES = 100_000
MAX_ATTRIBUTES_BYTES = 4 << 20
"""Decoded, they can take a hundred times as much."""

_UNITS_PER_STEP = 5
# Early releases of Python 3.11 keep what a failed round of a possessive group has read, if the round has a
# repeat or a lookahead. So such a group is atomic here.
_NUMBER = rb"-?\d++\.?+\d*+(?>(?:[eE]\d++)?)(?![\d.eE])"
_STRING = rb"""\"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+'"""
_LITERAL = re.compile(b"%b|%b" % (_NUMBER, _STRING), re.DOTALL)
_OPERAND = re.compile(
    rb"\s*+(?:(?P<literal>%b)|\.(?P<field>[\w-]+)|(?P<null>null)|(?P<prefix>\(|!|not)"
    rb"|\[(?P<list>(?>(?:\s*+(?:%b)\s*+(?:,|(?=\])))*))\s*+\])" % (_LITERAL.pattern, _LITERAL.pattern),
    re.DOTALL,
)
_OPERATOR = re.compile(rb"\s*+(\*\*|[<>=!]=|&&|\|\||and|or|in|[-+*/%<>)])")
_TOKENS = re.compile(rb"""(?:%b|["'].*|[][\w\s.,()*/%%<>=!&|+-])*+""" % _STRING, re.DOTALL)
"""The start of an expression, up to the first character that can belong to no token."""


class _Operator(NamedTuple):
    precedence: int
    apply: Operation


_OR = _Operator(0, on_truths(np.logical_or))
_AND = _Operator(1, on_truths(np.logical_and))
_POWER = _Operator(5, on_numbers(np.power))
_NOT = _Operator(6, lambda value, same, budget: ~value.truths)  # it gets its one operand twice
_PARENTHESIS = _NOT._replace(precedence=-1)  # never applied: it only stops the popping of operators
_BINARY = {
    b"or": _OR,
    b"||": _OR,
    b"and": _AND,
    b"&&": _AND,
    b"==": _Operator(2, are_equal),
    b"!=": _Operator(2, lambda left, right, budget: ~are_equal(left, right, budget)),
    b"in": _Operator(2, are_in),
    b"<": _Operator(2, on_numbers(np.less)),
    b"<=": _Operator(2, on_numbers(np.less_equal)),
    b">": _Operator(2, on_numbers(np.greater)),
    b">=": _Operator(2, on_numbers(np.greater_equal)),
    b"+": _Operator(3, on_numbers(np.add)),
    b"-": _Operator(3, on_numbers(np.subtract)),
    b"*": _Operator(4, on_numbers(np.multiply)),
    b"/": _Operator(4, on_numbers(np.divide)),
    b"%": _Operator(4, on_numbers(np.fmod)),
    b"**": _POWER,
}

_Step = Column | str | _Operator
"""A literal, the name of a field, or an operator."""


class Filter:
    """A parsed expression. Parsing and testing spend the budget, and raise CommandError if it ends."""

    def __init__(self, text: bytes, budget: Budget) -> None:
        if len(text) > MAX_BYTES:
            raise CommandError(f"ERR a FILTER expression has at most {MAX_BYTES} bytes")
        budget.spend(_UNITS_PER_STEP * len(text))
        try:
            self._steps = list(_postfix(text.rstrip()))
        except ValueError:
            near = _TOKENS.sub(b"", text, count=1) or text  # as in Redis, only a stray character is located
            raise CommandError(b"ERR syntax error in FILTER expression near: " + near) from None
        self._names = {step for step in self._steps if type(step) is str}
        """The fields that the expression reads."""
        self._budget = budget

    def passing(self, rows: Sequence[int], attributes: Sequence[bytes]) -> Iterator[int]:
        """Yield those of `rows` whose JSON attributes pass the filter. `attributes` is indexed by row.

        An element never passes without attributes, or if a field is missing or holds an object. Rows with too
        much text to decode at once are tested in halves.
        """
        texts = [attributes[row] for row in rows]
        size = sum(map(len, texts))
        if size > MAX_ATTRIBUTES_BYTES:
            if len(rows) == 1:
                raise CommandError(f"ERR FILTER reads attributes of at most {MAX_ATTRIBUTES_BYTES} bytes")
            yield from self.passing(rows[: len(rows) // 2], attributes)
            yield from self.passing(rows[len(rows) // 2 :], attributes)
            return
        self._budget.spend(2 * len(rows), size)
        objects = {row: _decoded(text) for row, text in zip(rows, texts, strict=True) if text}
        for name in self._names:
            # The default is a dict, so one test drops both a missing field and one that holds an object.
            objects = {row: each for row, each in objects.items() if type(each.get(name, each)) is not dict}
        if objects:
            self._budget.spend(_UNITS_PER_STEP * len(self._steps) + len(self._names) * len(objects))
            fields = {
                name: Column.of([from_json(each[name]) for each in objects.values()]) for name in self._names
            }
            passes = self._evaluate(fields).truths.tolist()
            # An expression without fields has one result for all rows.
            yield from compress(objects, passes if len(passes) > 1 else passes * len(objects))

    @np.errstate(all="ignore")
    def _evaluate(self, fields: dict[str, Column]) -> Column:
        """Run the postfix steps on a stack, with the fields' values for all rows at once."""
        stack: list[Column] = []
        for step in self._steps:
            if isinstance(step, _Operator):
                right = stack.pop()
                left = right if step is _NOT else stack.pop()
                stack.append(Column(step.apply(left, right, self._budget).astype(np.float64, copy=False)))
            else:
                stack.append(fields[step] if isinstance(step, str) else step)
        return stack[0]


def _decoded(attributes: bytes) -> dict[str, Any]:
    """Return the fields of a JSON object. Invalid JSON and other values have none."""
    try:
        fields = msgspec.json.decode(attributes)
    except (ValueError, msgspec.MsgspecError, RecursionError):
        return {}
    return fields if type(fields) is dict else {}


def _postfix(text: bytes) -> Iterator[_Step]:
    """Yield the steps of an expression in postfix order, by Dijkstra's shunting-yard algorithm.

    `waiting` is the stack of operators and open parentheses. Raises ValueError for a syntax error.
    """
    waiting: list[_Operator] = []
    position = 0
    wants_operand = True
    while wants_operand or position < len(text):
        token = (_OPERAND if wants_operand else _OPERATOR).match(text, position)
        if token is None:
            raise ValueError
        position = token.end()
        if wants_operand and token["prefix"]:
            waiting.append(_PARENTHESIS if token["prefix"] == b"(" else _NOT)
        elif wants_operand:
            yield _operand(token)
            wants_operand = False
        else:
            current = _BINARY.get(token[1])  # None for a closing parenthesis
            # `**` is right-associative, so an earlier `**` stays on the stack.
            lowest = 0 if current is None else current.precedence + (current is _POWER)
            while waiting and waiting[-1].precedence >= lowest:
                yield waiting.pop()
            if current is not None:
                waiting.append(current)
                wants_operand = True
            elif not waiting or waiting.pop() is not _PARENTHESIS:
                raise ValueError
    if _PARENTHESIS in waiting:
        raise ValueError
    yield from reversed(waiting)


def _operand(token: re.Match[bytes]) -> Column | str:
    """Return the step for a match of `_OPERAND`: the name of a field, or a column with one literal."""
    if token["field"]:
        return token["field"].decode()
    if token["list"] is not None:
        return Column.of([Choices(map(_literal, _LITERAL.findall(token["list"])))])
    return Column.of([None if token["null"] else _literal(token["literal"])])


def _literal(text: bytes) -> Value:
    """Return a number, or a string without its quotes. Escapes are not decoded."""
    return text[1:-1] if text[0] in b"\"'" else float(text)
