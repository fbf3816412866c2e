"""The FILTER expressions of VSIM, such as `.year >= 1980 and .genre in ["drama", "crime"]`.

An expression becomes a list of steps in postfix order, so neither parsing nor testing is recursive.

Source: Redis's "Filter expressions" page.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec
import numpy as np

from shoal.plugin import CommandError

MAX_BYTES = 100_000

Value = float | bytes | list[Any] | None

_NUMBER = rb"-?\d+\.?\d*(?:[eE]\d+)?(?![\d.eE])"
_STRING = rb"""\"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+'"""
_LITERAL = re.compile(b"%b|%b" % (_NUMBER, _STRING), re.DOTALL)
_OPERAND = re.compile(
    rb"\s*+(?:(?P<literal>%b)|\.(?P<field>[\w-]+)|(?P<null>null)|(?P<prefix>\(|!|not)"
    rb"|\[(?P<list>(?:\s*+(?:%b)\s*+(?:,|(?=\])))*+)\s*+\])" % (_LITERAL.pattern, _LITERAL.pattern),
    re.DOTALL,
)
_OPERATOR = re.compile(rb"\s*+(\*\*|[<>=!]=|&&|\|\||and|or|in|[-+*/%<>)])")
_TOKENS = re.compile(rb"""(?:%b|[][\w\s.,"'()*/%%<>=!&|+-])*+""" % _STRING, re.DOTALL)


def _number(value: Value) -> float:
    if type(value) is float:
        return value
    try:
        return float(value) if type(value) is bytes and b"_" not in value else 0.0
    except ValueError:
        return 0.0


def _is_true(value: Value) -> bool:
    return type(value) is list or bool(value)


def _is_equal(left: Value, right: Value) -> bool:
    if left is None or right is None or (type(left) is bytes and type(right) is bytes):
        return left == right
    return _number(left) == _number(right)


def _is_in(left: Value, right: Value) -> bool:
    if type(right) is list:
        return any(_is_equal(left, _from_json(each)) for each in right)
    return type(left) is bytes and type(right) is bytes and left in right


def _on_numbers(function: Callable[[float, float], Any]) -> Callable[[Value, Value], Any]:
    return lambda left, right: function(_number(left), _number(right))


def _as_in_c(function: Callable[[float, float], Any]) -> Callable[[Value, Value], Any]:
    """A division by zero or an overflow gives infinity or NaN, and not an exception."""
    return _on_numbers(np.errstate(all="ignore")(function))


class _Operator(NamedTuple):
    precedence: int
    apply: Callable[..., Any]


class _Field(NamedTuple):
    name: str


_OR = _Operator(0, lambda left, right: _is_true(left) or _is_true(right))
_AND = _Operator(1, lambda left, right: _is_true(left) and _is_true(right))
_POWER = _Operator(5, _as_in_c(lambda left, right: np.power(left, right)))
_NOT = _Operator(6, lambda value: not _is_true(value))
_PARENTHESIS = _Operator(-1, float)
_BINARY = {
    b"or": _OR,
    b"||": _OR,
    b"and": _AND,
    b"&&": _AND,
    b"==": _Operator(2, _is_equal),
    b"!=": _Operator(2, lambda left, right: not _is_equal(left, right)),
    b"in": _Operator(2, _is_in),
    b"<": _Operator(2, _on_numbers(operator.lt)),
    b"<=": _Operator(2, _on_numbers(operator.le)),
    b">": _Operator(2, _on_numbers(operator.gt)),
    b">=": _Operator(2, _on_numbers(operator.ge)),
    b"+": _Operator(3, _on_numbers(operator.add)),
    b"-": _Operator(3, _on_numbers(operator.sub)),
    b"*": _Operator(4, _on_numbers(operator.mul)),
    b"/": _Operator(4, _as_in_c(lambda left, right: np.divide(left, right))),
    b"%": _Operator(4, _as_in_c(lambda left, right: np.fmod(left, right))),
    b"**": _POWER,
}


class Filter:
    def __init__(self, text: bytes) -> None:
        if len(text) > MAX_BYTES:
            raise CommandError(f"ERR a FILTER expression has at most {MAX_BYTES} bytes")
        try:
            self._steps = list(_postfix(text.rstrip()))
        except ValueError:
            near = _TOKENS.sub(b"", text, count=1) or text  # as in Redis, only a stray character is located
            raise CommandError(b"ERR syntax error in FILTER expression near: " + near) from None

    def accepts(self, attributes: bytes) -> bool:
        """An element never passes without attributes, or if a field is missing or holds an object."""
        if not attributes:
            return False
        fields = _decoded(attributes)
        stack: list[Value] = []
        for step in self._steps:
            if step is _NOT:
                stack[-1] = float(_NOT.apply(stack[-1]))
            elif isinstance(step, _Operator):
                stack[-2:] = [float(step.apply(*stack[-2:]))]
            elif not isinstance(step, _Field):
                stack.append(step)
            elif step.name in fields and type(fields[step.name]) is not dict:
                stack.append(_from_json(fields[step.name]))
            else:
                return False
        return _is_true(stack[0])


def _decoded(attributes: bytes) -> dict[str, Any]:
    try:
        fields = msgspec.json.decode(attributes)
    except (ValueError, msgspec.MsgspecError, RecursionError):
        return {}
    return fields if type(fields) is dict else {}


def _from_json(value: Any) -> Value:
    if type(value) is str:
        return value.encode()
    if isinstance(value, int):
        return float(str(int(value)))  # a huge one becomes infinity
    return None if type(value) is dict else value


def _postfix(text: bytes) -> Iterator[Value | _Field | _Operator]:
    """Dijkstra's shunting yard. Raises ValueError for a syntax error."""
    waiting: list[_Operator] = []
    position, wants_operand = 0, True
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
            current = _BINARY.get(token[1])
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


def _operand(token: re.Match[bytes]) -> Value | _Field:
    if token["field"]:
        return _Field(token["field"].decode())
    if token["list"] is not None:
        return [_literal(text) for text in _LITERAL.findall(token["list"])]
    return None if token["null"] else _literal(token["literal"])


def _literal(text: bytes) -> Value:
    return text[1:-1] if text[0] in b"\"'" else float(text)
