"""The expressions in `[?(...)]`."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, TypeAlias

from shoal.node.modules.json.nodes import (
    ARRAY,
    BOOLEANS,
    NUMBERS,
    OBJECT,
    STRING,
    Node,
    Route,
    are_equal,
    children_of,
    follow,
    kind_of,
)
from shoal.node.modules.json.paths import BYTES_PER_STEP, Match, Path, Search, Selector
from shoal.node.modules.json.text import as_number, string_of
from shoal.plugin import CommandError

NEEDS_RE2 = "ERR the operator =~ needs the Python package google-re2 on the server"
MAX_PATTERN_BYTES = 4096
STATES_PER_STEP = 100
"""At worst, matching takes time in proportion to both the text and the compiled pattern."""

Term: TypeAlias = Callable[[Node, Search], "Node | None"]
"""A literal or a path. The result is None unless it has exactly one value."""
Test: TypeAlias = Callable[[Node, Search], bool]


def select_passing(test: Test, route: Route, node: Node, search: Search) -> list[Match]:
    """The children that pass a test. A value that is no container is tested itself."""
    if kind_of(node) not in (OBJECT, ARRAY):
        return [(route, node)] if test(node, search) else []
    return [((*route, step), child) for step, child in children_of(node) if test(child, search)]


def literal(text: bytes) -> Term:
    return lambda node, search: text


def from_current(selectors: list[Selector]) -> Term:
    route = Path(b"", b"", selectors).route
    if route is not None:
        return lambda node, search: follow(node, route)

    def only_match(node: Node, search: Search) -> Node | None:
        matches = search.select(selectors, node)
        return matches[0][1] if len(matches) == 1 else None

    return only_match


def from_root(selectors: list[Selector]) -> Term:
    term = from_current(selectors)

    def remembered(node: Node, search: Search) -> Node | None:
        if term not in search.from_root:
            search.from_root[term] = term(search.root, search)
        return search.from_root[term]

    return remembered


def exists(term: Term) -> Test:
    def test(node: Node, search: Search) -> bool:
        search.spend(1)
        return term(node, search) is not None

    return test


def any_of_all(alternatives: Sequence[Sequence[Test]]) -> Test:
    """`a && b || c && d`."""
    if len(alternatives) == len(alternatives[0]) == 1:
        return alternatives[0][0]
    return lambda node, search: any(all(test(node, search) for test in tests) for tests in alternatives)


def comparison(left: Term, sign: bytes, right: Term) -> Test:
    def test(node: Node, search: Search) -> bool:
        first, second = left(node, search), right(node, search)
        if first is None or second is None:
            search.spend(1)
            return sign == b"!="
        if sign == b"=~":
            return _matches(first, second, search)
        search.spend(1 + min(len(first), len(second)) // BYTES_PER_STEP)
        if sign in _ORDERS:
            return _is_ordered(first, _ORDERS[sign], second)
        return are_equal(first, second) == (sign == b"==")

    return test


_ORDERS = {b"<": operator.lt, b"<=": operator.le, b">": operator.gt, b">=": operator.ge}


def _is_ordered(first: Node, order: Callable[[Any, Any], bool], second: Node) -> bool:
    if not (isinstance(first, bytes) and isinstance(second, bytes)):
        return False
    if first[0] in NUMBERS and second[0] in NUMBERS:
        return order(as_number(first), as_number(second))
    if first[0] == second[0] == STRING:
        return order(string_of(first), string_of(second))
    are_constants = (first[0] in BOOLEANS and second[0] in BOOLEANS) or first == second == b"null"
    return are_constants and order(first, second)


def _matches(text: Node, pattern: Node, search: Search) -> bool:
    if not (kind_of(text) == kind_of(pattern) == STRING) or len(pattern) > MAX_PATTERN_BYTES:
        search.spend(1)
        return False
    try:
        compiled = _compiled(bytes(pattern))
    except ImportError as error:  # it is not installed where it has no wheel
        message = NEEDS_RE2 if isinstance(error, ModuleNotFoundError) else f"ERR {error}"
        # A write from the primary or the AOF must not be skipped, so it stops the node.
        raise (RuntimeError if search.is_replay else CommandError)(message) from error
    states = 0 if compiled is None else compiled.programsize
    search.spend(1 + (len(text) + len(pattern)) * (1 + states // STATES_PER_STEP) // BYTES_PER_STEP)
    return compiled is not None and compiled.search(string_of(bytes(text))) is not None


@lru_cache(maxsize=16)
def _compiled(pattern: bytes) -> Any:
    """RE2 has the syntax of Redis's patterns, and like them it takes linear time. `re` may take forever."""
    import re2

    options = re2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, 1 << 20
    try:
        return re2.compile(string_of(pattern), options)
    except re2.error:
        return None  # as in Redis, an invalid pattern matches nothing
