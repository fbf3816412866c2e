"""Reads the commonest filters in one pass: single tags and ranges that must all match.

They look up a user or a time, so their text seldom repeats. The result is the parser's, which gets all else.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.node.modules.search.index.tokens import unescaped
from shoal.node.modules.search.query.nodes import And, Node, Range, Tags
from shoal.node.modules.search.query.scanner import DOLLAR, TERM
from shoal.node.modules.search.words import to_number

_BOUND = rb"(\(?)(-?\d++(?:\.\d++)?|[+-]?inf|\$\w++)"
_CLAUSE = re.compile(rb"(\()?@(\w++):(?:\{(\$?%s)\}|\[%s %s\])(?(1)\)) *+" % (TERM, _BOUND, _BOUND))


def plain_filter(text: bytes, parameters: Mapping[bytes, bytes], *, is_operand: bool = False) -> Node | None:
    """Parse a query that has only single tags and ranges. Returns None for any other, or a wrong one.

    With `is_operand`, the text is the filter of KNN, which needs parentheses around several clauses.
    """
    clauses = _clauses(text, parameters)
    if not clauses and text.startswith(b"(") and text.endswith(b")"):
        clauses = _clauses(text[1:-1], parameters)
        is_operand = False
    if len(clauses) == 1:
        return clauses[0]
    return And(clauses) if clauses and not is_operand else None


def _clauses(text: bytes, parameters: Mapping[bytes, bytes]) -> list[Node]:
    """Return a node for each `@field:{tag}` or `@field:[low high]`, or none if the text has anything else."""
    clauses: list[Node] = []
    position = 0
    while position < len(text):
        if (match := _CLAUSE.match(text, position)) is None:
            return []
        _, field, tag, excludes_low, low, excludes_high, high = match.groups()
        if tag is None:
            lowest = to_number(_value(low, parameters))
            highest = to_number(_value(high, parameters))
            if lowest is None or highest is None:
                return []
            clauses.append(Range(field, lowest, highest, bool(excludes_low), bool(excludes_high)))
        elif value := _value(tag, parameters):
            clauses.append(Tags(field, [value], [tag]))
        else:
            return []
        position = match.end()
    return clauses


def _value(token: bytes, parameters: Mapping[bytes, bytes]) -> bytes:
    """Return a token, or the parameter that it names, without escapes. A missing parameter is empty."""
    return unescaped(parameters.get(token[1:], b"") if token[0] == DOLLAR else token)
