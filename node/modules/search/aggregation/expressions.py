"""Compiles the expressions of APPLY and FILTER into functions of a row.

A missing field is null. Arithmetic with null gives null, and null is neither less nor greater than anything.
An expression of numbers alone also gets a form for whole columns, which numpy computes.

`budget.spend(0, size)` charges the work of reading that many bytes, and `hold` and `release` count memory. A
budget that is used up raises `CommandError`.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from functools import lru_cache
from typing import Any, NamedTuple, TypeAlias

import numpy as np

from shoal.node.modules.search.aggregation.functions import FUNCTIONS
from shoal.node.modules.search.aggregation.values import (
    Array,
    Row,
    Value,
    are_alike,
    as_number,
    comparable,
    size_of,
)
from shoal.node.modules.search.index.tokens import unescaped
from shoal.node.modules.search.words import shown, to_number
from shoal.plugin import Budget, CommandError

MAX_TOKENS = 10_000
MAX_DEPTH = 64

Evaluate: TypeAlias = Callable[[Row, Budget], Value]
"""It spends the budget on long strings and on arrays."""
OfColumns: TypeAlias = Callable[[Row], Any]
Operator: TypeAlias = Callable[[Value, Value], Value]

_TOKEN = re.compile(
    rb"""@(?:[\w\x80-\xff]|\\.)++|(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d++)?|\w++"""
    rb"""|"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+'|&&|\|\||[<>=!]=|\S""",
    re.DOTALL,
)


class Expression(NamedTuple):
    evaluate: Evaluate
    names: tuple[bytes, ...]
    """The fields that it reads."""
    of_columns: OfColumns | None
    """Takes arrays of numbers without a null. Its result holds only if numpy signals no error."""
    token_count: int


class _Term(NamedTuple):
    """A compiled part of an expression: its function of a row, and if possible that of whole columns."""

    evaluate: Evaluate
    of_columns: OfColumns | None = None
    field: bytes | None = None
    """Its name, if the term is only a field."""


def _arithmetic(compute: Callable[[float, float], float]) -> Operator:
    """Return an operator that converts its operands to numbers.

    It gives null for null, infinity for an overflow, and NaN for an undefined result.
    """

    def run(left: Value, right: Value) -> Value:
        """Apply the operator to two values. Raises an error for a string that is not a number."""
        if left is None or right is None:
            return None
        first = as_number(left)
        second = as_number(right)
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
    """Return an operator that compares two values as 1.0 or 0.0. With null, it is always 0.0."""
    return lambda left, right: float(
        left is not None and right is not None and compare(*comparable(left, right))
    )


def _equals(left: Value, right: Value) -> float:
    """Return 1.0 if two values are equal. A string and a number are compared as numbers."""
    if type(left) is type(right) or left is None or right is None or are_alike(left, right):
        return float(left == right)
    if isinstance(left, list) or isinstance(right, list):
        return float(left == right)
    return float(as_number(left) == as_number(right))


_OPERATORS: dict[bytes, tuple[int, Operator | None, np.ufunc | None]] = {
    b"||": (1, None, np.logical_or),
    b"&&": (2, None, np.logical_and),
    b"==": (4, _equals, np.equal),
    b"!=": (4, lambda left, right: 1 - _equals(left, right), np.not_equal),
    b"<": (4, _ordering(operator.lt), np.less),
    b"<=": (4, _ordering(operator.le), np.less_equal),
    b">": (4, _ordering(operator.gt), np.greater),
    b">=": (4, _ordering(operator.ge), np.greater_equal),
    b"+": (5, _arithmetic(operator.add), np.add),
    b"-": (5, _arithmetic(operator.sub), np.subtract),
    b"*": (6, _arithmetic(operator.mul), np.multiply),
    b"/": (6, _arithmetic(operator.truediv), np.divide),
    b"%": (6, _arithmetic(math.fmod), np.fmod),
    b"^": (7, _arithmetic(math.pow), None),  # numpy's last digit can differ
}
"""How tightly each binds, and what it computes for two values and for two columns."""
_DOUBLE = np.dtype(np.float64)
# How tightly `!` and a sign bind, on the scale of `_OPERATORS`.
_NOT = 3
_SIGN = 8
_NEGATE = _arithmetic(operator.mul)
_SHORT = 256
"""The number of tokens already accounts for the work on shorter strings."""


def parse_expression(text: bytes) -> Expression:
    """Compile an expression. Short ones are cached."""
    return (_usual_expression if len(text) <= _SHORT else _parsed)(text)


def _parsed(text: bytes) -> Expression:
    parser = _Parser(text)
    term = parser.expression(1)
    parser.expect(b"")
    return Expression(term.evaluate, tuple(parser.names), term.of_columns, parser.token_count)


_usual_expression = lru_cache(256)(_parsed)
"""An application sends many queries with the same few expressions."""


class _Parser:
    """Compiles an expression by precedence climbing. `names` collects the fields that it reads."""

    def __init__(self, text: bytes) -> None:
        self._tokens: list[tuple[bytes, int]] = []
        for match in _TOKEN.finditer(text):
            self._tokens.append((match[0], match.start()))
            if len(self._tokens) > MAX_TOKENS:
                raise CommandError(f"The expression has more than {MAX_TOKENS} tokens")
        self.token_count = len(self._tokens) + len(text) // _SHORT  # a long constant is work too
        self._tokens = [(b"", len(text)), *reversed(self._tokens)]
        """Each token with its offset. The next one is last, and an empty one marks the end."""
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

    def expression(self, level: int) -> _Term:
        """Parse operands and the operators between them that bind at least as tightly as `level`."""
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise CommandError(f"The expression is nested deeper than {MAX_DEPTH} levels")
        first = self._operand()
        rest = []
        while self._token in _OPERATORS and _OPERATORS[self._token][0] >= level:
            symbol = self._tokens.pop()[0]
            rest.append((symbol, self.expression(_OPERATORS[symbol][0] + 1)))
        self._depth -= 1
        return _Term(_chain(first, rest), _chain_of_columns(first, rest)) if rest else first

    def _operand(self) -> _Term:
        """Parse a parenthesis, a negation, a signed operand, a field, a constant or a function call."""
        token = self._token
        if self._skip(b"("):
            inner = self.expression(1)
            self.expect(b")")
            return inner
        if self._skip(b"!"):
            negated = self.expression(_NOT)
            of_columns = _mapped(np.logical_not, negated)
            return _Term(lambda row, budget: float(not negated.evaluate(row, budget)), of_columns)
        if self._skip(b"-") or self._skip(b"+"):
            signed = self.expression(_SIGN)
            sign = -1.0 if token == b"-" else 1.0
            of_columns = _mapped(np.negative if sign < 0 else np.positive, signed)
            return _Term(lambda row, budget: _NEGATE(signed.evaluate(row, budget), sign), of_columns)
        if len(token) > 1 and token.startswith(b"@"):
            name = unescaped(self._tokens.pop()[0][1:])
            self.names[name] = None
            return _Term(_field(name), operator.itemgetter(name), name)
        constant: Value = (
            unescaped(token[1:-1]) if len(token) > 1 and token[0] in b"\"'" else to_number(token)
        )
        if constant is not None or token.upper() == b"NULL":
            self._tokens.pop()
            of_columns = _constant_column(constant) if type(constant) is float else None
            return _Term(lambda row, budget: constant, of_columns)
        if token[:1].isalpha() and self._tokens[-2][0] == b"(":
            return self._call()
        if token[:1].isalpha():
            raise CommandError(f"{self._error()}: Unknown symbol '{shown(token)}'")
        raise self._error()

    def _call(self) -> _Term:
        """Parse `name(arguments)`, and check that the function exists and takes that many."""
        name = self._tokens.pop()[0]
        function = FUNCTIONS.get(name.lower())
        if function is None:
            raise CommandError(f"Unknown function name '{shown(name)}'")
        self.expect(b"(")
        arguments = [] if self._token == b")" else [self.expression(1)]
        while self._skip(b","):
            arguments.append(self.expression(1))
        self.expect(b")")
        if not function.fewest <= len(arguments) <= function.most:
            raise CommandError(function.miscount % shown(name))
        if function.reads is not None:
            self.names[function.reads] = None
            arguments.insert(0, _Term(_field(function.reads)))
        # This avoids `row.get`, after which FT.ADD's IF would be false for a missing field.
        if name.lower() == b"exists" and (tested := arguments[0].field) is not None:
            return _Term(lambda row, budget: float(tested in row and row[tested] is not None))
        of_columns = None if function.of_column is None else _mapped(function.of_column, arguments[0])
        return _Term(_called(function.run, [each.evaluate for each in arguments]), of_columns)


def _is_large(value: Any) -> bool:
    """Return whether a value is large enough to be charged to the budget."""
    if type(value) is Array:
        return value.size > _SHORT
    return len(value) > _SHORT if isinstance(value, bytes) else isinstance(value, list)


def _field(name: bytes) -> Evaluate:
    """Return a function that reads a field of a row, and charges the budget for a large value."""

    def evaluate(row: Row, budget: Budget) -> Value:
        value: Value = row.get(name)
        if type(value) is not float and _is_large(value):
            budget.spend(0, size_of(value))
        return value

    return evaluate


def _called(run: Callable[..., Value], arguments: list[Evaluate]) -> Evaluate:
    """Return a function that evaluates the arguments and passes them to `run`.

    The budget holds the size of large arguments while the others are evaluated.
    """

    def evaluate(row: Row, budget: Budget) -> Value:
        values = []
        held = 0
        for argument in arguments:
            values.append(value := argument(row, budget))
            if _is_large(value):
                held += (size := size_of(value))
                budget.hold(size)
        if held:
            budget.spend(0, held)
            budget.release(held)
        return run(*values)

    return evaluate


def _chain(first: _Term, rest: list[tuple[bytes, _Term]]) -> Evaluate:
    """Return a function that applies binary operators from left to right. `&&` and `||` short-circuit.

    A loop keeps a long chain off the stack.
    """
    links = [(symbol, _OPERATORS[symbol][1], term.evaluate) for symbol, term in rest]
    start = first.evaluate

    def evaluate(row: Row, budget: Budget) -> Value:
        value = start(row, budget)
        for symbol, compute, operand in links:
            if compute is not None:
                value = compute(value, operand(row, budget))
            elif symbol == b"&&":
                value = float(bool(value and operand(row, budget)))
            else:
                value = float(bool(value or operand(row, budget)))
        return value

    return evaluate


def _chain_of_columns(first: _Term, rest: list[tuple[bytes, _Term]]) -> OfColumns | None:
    """Like `_chain`, for whole columns. Returns None unless each operator and operand has such a form."""
    links: list[Any] = [(_OPERATORS[symbol][2], term.of_columns) for symbol, term in rest]
    if (start := first.of_columns) is None or any(None in link for link in links):
        return None

    def of_columns(columns: Row) -> Any:
        value = start(columns)
        for compute, operand in links:
            value = np.asarray(compute(value, operand(columns)), _DOUBLE)
        return value

    return of_columns


def _constant_column(number: float) -> OfColumns:
    converted = np.array(number)  # numpy would convert a float again for each batch
    return lambda columns: converted


def _mapped(compute: Callable[[Any], Any], term: _Term) -> OfColumns | None:
    """Return a function that applies `compute` to a term's column, or None if the term has no such form."""
    inner = term.of_columns
    return inner and (lambda columns: np.asarray(compute(inner(columns)), np.float64))
