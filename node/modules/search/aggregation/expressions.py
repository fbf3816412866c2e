"""Compiles the expressions of APPLY and FILTER into functions of a row.

A missing field is null. Arithmetic with null gives null, and null is neither less nor greater than anything.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from typing import Any, NamedTuple, TypeAlias

from shoal.node.modules.search.aggregation.functions import FUNCTIONS
from shoal.node.modules.search.aggregation.values import ReadOnlyRow, Value, as_number, comparable
from shoal.node.modules.search.index.tokens import unescaped
from shoal.node.modules.search.words import shown, to_number, unsupported
from shoal.plugin import CommandError

MAX_TOKENS = 10_000
MAX_DEPTH = 64

Evaluate: TypeAlias = Callable[[ReadOnlyRow], Value]
Operator: TypeAlias = Callable[[Value, Value], Value]

_TOKEN = re.compile(
    rb"""@(?:[\w\x80-\xff]|\\.)++|(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d++)?|\w++"""
    rb"""|"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+'|&&|\|\||[<>=!]=|\S""",
    re.DOTALL,
)


class Expression(NamedTuple):
    evaluate: Evaluate
    names: list[bytes]
    """The fields that it reads."""


def _arithmetic(compute: Callable[[float, float], float]) -> Operator:
    def run(left: Value, right: Value) -> Value:
        if left is None or right is None:
            return None
        first, second = as_number(left), as_number(right)
        if first is None or second is None:
            raise CommandError("Could not convert value to a number")
        try:
            return compute(first, second)
        except OverflowError:
            return math.inf
        except (ZeroDivisionError, ValueError):
            return math.nan

    return run


def _ordering(compare: Callable[[Any, Any], bool]) -> Operator:
    return lambda left, right: float(
        left is not None and right is not None and compare(*comparable(left, right))
    )


def _equals(left: Value, right: Value) -> float:
    if type(left) is type(right) or left is None or right is None:
        return float(left == right)
    return float(as_number(left) == as_number(right))


_OPERATORS: dict[bytes, tuple[int, Operator | None]] = {
    b"||": (1, None),
    b"&&": (2, None),
    b"==": (4, _equals),
    b"!=": (4, lambda left, right: 1 - _equals(left, right)),
    b"<": (4, _ordering(operator.lt)),
    b"<=": (4, _ordering(operator.le)),
    b">": (4, _ordering(operator.gt)),
    b">=": (4, _ordering(operator.ge)),
    b"+": (5, _arithmetic(operator.add)),
    b"-": (5, _arithmetic(operator.sub)),
    b"*": (6, _arithmetic(operator.mul)),
    b"/": (6, _arithmetic(operator.truediv)),
    b"%": (6, _arithmetic(math.fmod)),
    b"^": (7, _arithmetic(math.pow)),
}
"""How tightly each binds, and what it computes."""
_NOT, _SIGN = 3, 8
_NEGATE = _arithmetic(operator.mul)


def parse_expression(text: bytes) -> Expression:
    parser = _Parser(text)
    evaluate = parser.expression(1)
    parser.expect(b"")
    return Expression(evaluate, list(parser.names))


class _Parser:
    def __init__(self, text: bytes) -> None:
        self._tokens: list[tuple[bytes, int]] = []
        for match in _TOKEN.finditer(text):
            self._tokens.append((match[0], match.start()))
            if len(self._tokens) > MAX_TOKENS:
                raise CommandError(f"The expression has more than {MAX_TOKENS} tokens")
        self._tokens = [(b"", len(text)), *reversed(self._tokens)]
        self._depth = 0
        self.names: dict[bytes, None] = {}

    @property
    def _token(self) -> bytes:
        return self._tokens[-1][0]

    def _error(self) -> CommandError:
        token, offset = self._tokens[-1]
        return CommandError(f"Syntax error at offset {offset} near '{shown(token)}'")

    def _skip(self, symbol: bytes) -> bool:
        return self._token == symbol and bool(self._tokens.pop())

    def expect(self, symbol: bytes) -> None:
        if not self._skip(symbol):
            raise self._error()

    def expression(self, level: int) -> Evaluate:
        """Parse operands with the operators that bind at least so tightly."""
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise CommandError(f"The expression is nested deeper than {MAX_DEPTH} levels")
        first, rest = self._operand(), []
        while self._token in _OPERATORS and _OPERATORS[self._token][0] >= level:
            symbol = self._tokens.pop()[0]
            rest.append((symbol, _OPERATORS[symbol][1], self.expression(_OPERATORS[symbol][0] + 1)))
        self._depth -= 1
        return _chain(first, rest) if rest else first

    def _operand(self) -> Evaluate:
        token = self._token
        if self._skip(b"("):
            inner = self.expression(1)
            self.expect(b")")
            return inner
        if self._skip(b"!"):
            negated = self.expression(_NOT)
            return lambda row: float(not negated(row))
        if self._skip(b"-") or self._skip(b"+"):
            signed, sign = self.expression(_SIGN), -1.0 if token == b"-" else 1.0
            return lambda row: _NEGATE(signed(row), sign)
        if len(token) > 1 and token.startswith(b"@"):
            name = unescaped(self._tokens.pop()[0][1:])
            self.names[name] = None
            return lambda row: row.get(name)
        constant: Value = (
            unescaped(token[1:-1]) if len(token) > 1 and token[0] in b"\"'" else to_number(token)
        )
        if constant is not None or token.upper() == b"NULL":
            self._tokens.pop()
            return lambda row: constant
        if token[:1].isalpha() and self._tokens[-2][0] == b"(":
            return self._call()
        raise self._error()

    def _call(self) -> Evaluate:
        name = self._tokens.pop()[0]
        if name.lower() in (b"parsetime", b"matched_terms"):
            raise unsupported(name)
        function = FUNCTIONS.get(name.lower())
        if function is None:
            raise CommandError(f"Unknown function name '{shown(name)}'")
        self.expect(b"(")
        arguments = [] if self._token == b")" else [self.expression(1)]
        while self._skip(b","):
            arguments.append(self.expression(1))
        self.expect(b")")
        if not function.fewest <= len(arguments) <= function.most:
            raise CommandError(f"Invalid number of arguments for function '{shown(name)}'")
        return lambda row: function.run(*[argument(row) for argument in arguments])


def _chain(first: Evaluate, rest: list[tuple[bytes, Operator | None, Evaluate]]) -> Evaluate:
    """Apply operators from left to right. A loop keeps a long chain off the stack."""

    def evaluate(row: ReadOnlyRow) -> Value:
        value = first(row)
        for symbol, compute, operand in rest:
            if compute is not None:
                value = compute(value, operand(row))
            elif symbol == b"&&":
                value = float(bool(value and operand(row)))
            else:
                value = float(bool(value or operand(row)))
        return value

    return evaluate
