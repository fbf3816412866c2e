"""The expressions in `[?(...)]`. Each tests a batch of values at once."""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import repeat
from typing import Any, TypeAlias

from shoal.node.modules.json.limits import PYTHON_STEP
from shoal.node.modules.json.nodes import (
    ARRAY,
    BOOLEANS,
    NUMBERS,
    OBJECT,
    STRING,
    Node,
    Step,
    are_equal,
    follow,
    kind_of,
)
from shoal.node.modules.json.paths import (
    SCANNED_BYTES,
    Batch,
    Search,
    Selector,
    fixed_steps,
    route_of,
    select_children,
)
from shoal.node.modules.json.text import as_number, as_values, string_of, text_loops
from shoal.plugin import CommandError

NEEDS_RE2 = "ERR the operator =~ needs the Python package google-re2 on the server"
MAX_PATTERN_BYTES = 4096
STATES_PER_PASS, READS_PER_PASS = 32, 4
"""At worst, matching takes time in proportion to both the text and the compiled pattern."""
KEPT_COLUMNS = 8
_COMPILING, _FAILED_COMPILING = 100, 10_000

_OPERATORS: dict[bytes, Callable[[Any, Any], bool]] = {
    b"==": operator.eq, b"!=": operator.ne,
    b"<": operator.lt, b"<=": operator.le, b">": operator.gt, b">=": operator.ge,
}  # fmt: skip
_MIRRORED = {b"<": b">", b"<=": b">=", b">": b"<", b">=": b"<="}

Column: TypeAlias = "Sequence[Node | None]"


class Term:
    """A literal or a path. Its value is None unless it has exactly one."""

    __slots__ = ("_route", "is_constant", "is_literal", "selectors", "text")

    def __init__(self, text: bytes, selectors: Sequence[Selector] = ()) -> None:
        self.text, self.selectors, self._route = text, selectors, route_of(selectors)
        self.is_literal, self.is_constant = not text.startswith((b"@", b"$")), not text.startswith(b"@")

    def constant(self, search: Search) -> Node | None:
        if self.is_literal:
            return self.text
        if self.text not in search.from_root:
            search.enter(fixed_steps(self.selectors))
            search.from_root[self.text] = self._only_matches([search.root], search)[0]
        return search.from_root[self.text]

    def values(self, nodes: list[Node], search: Search) -> Column:
        if self.is_constant:
            return [self.constant(search)] * len(nodes)
        search.spend(len(self.selectors) * PYTHON_STEP)
        if (route := self._route) is None:
            return self._only_matches(nodes, search)
        search.spend(
            PYTHON_STEP + len(nodes) * (2 if route else 1), text_loops.short_bytes(nodes, SCANNED_BYTES)
        )
        return text_loops.follow_each(nodes, route, follow) if route else nodes

    def _only_matches(self, nodes: list[Node], search: Search) -> Column:
        """Search all values at once. The first step of a route tells in which of them a match is."""
        found: dict[Step, Node | None] = {}
        for batch in search.batches(self.selectors, Batch(nodes, [(at,) for at in range(len(nodes))])):
            for route, node in batch.matches():
                found[route[0]] = None if route[0] in found else node
        return list(map(found.get, range(len(nodes))))


class Candidates:
    """The values to test, with those of the latest terms."""

    def __init__(self, nodes: list[Node], search: Search) -> None:
        self.nodes, self.search = nodes, search
        self._values: dict[bytes, Column] = {}
        self._numbers: dict[bytes, list[float]] = {}

    def values(self, term: Term) -> Column:
        self.search.spend(3 * PYTHON_STEP + len(self.nodes))
        if term.text not in self._values:
            if len(self._values) >= KEPT_COLUMNS:
                self._values.clear()
                self._numbers.clear()
            self._values[term.text] = term.values(self.nodes, self.search)
        return self._values[term.text]

    def numbers(self, term: Term) -> list[float]:
        """NaN stands for any other value, since it passes only `!=`."""
        values = self.values(term)
        if term.text not in self._numbers:
            self.search.spend(2 * len(values))
            texts = [each if type(each) is bytes and each[0] in NUMBERS else b"null" for each in values]
            self._numbers[term.text] = [math.nan if n is None else n for n in as_values(b",".join(texts))]
        return self._numbers[term.text]


Test: TypeAlias = Callable[[Candidates], list[bool]]


def select_passing(test: Test, batch: Batch, search: Search) -> Iterator[Batch]:
    """The children that pass a test. A value that is no container is tested itself."""
    for each in select_children(batch, search, keeps_scalars=True):
        if each.nodes:
            search.scan(each.nodes)
            yield each.only(test(Candidates(each.nodes, search)))


def exists(term: Term) -> Test:
    return lambda candidates: [value is not None for value in candidates.values(term)]


def any_of_all(alternatives: Sequence[Sequence[Test]]) -> Test:
    """`a && b || c && d`. Alternatives such as `@.a == 1 || @.a == 2` become one lookup."""
    tests: list[Test] = []
    choices: dict[bytes, _OneOf] = {}
    for first, *rest in alternatives:
        if rest:
            tests.append(partial(_combined, False, [first, *rest]))
        elif isinstance(first, Comparison) and first.sign == b"==" and first.right.is_literal:
            if first.left.text not in choices:
                tests.append(choices.setdefault(first.left.text, _OneOf(first.left)))
            choices[first.left.text].add(first.right.text)
        else:
            tests.append(first)
    return tests[0] if len(tests) == 1 else partial(_combined, True, tests)


def _combined(decisive: bool, tests: Sequence[Test], candidates: Candidates) -> list[bool]:
    """`||` or `&&`: one `decisive` result decides. The later tests skip the decided values once most are."""
    results = [not decisive] * len(candidates.nodes)
    for done, test in enumerate(tests, 1):
        candidates.search.spend(3 * PYTHON_STEP)
        results = list(map(operator.or_ if decisive else operator.and_, results, test(candidates)))
        if done < len(tests) and 2 * results.count(decisive) > len(results):
            left = [
                node for node, result in zip(candidates.nodes, results, strict=True) if result != decisive
            ]
            later = iter(
                _combined(decisive, tests[done:], Candidates(left, candidates.search)) if left else ()
            )
            return [result if result == decisive else next(later) for result in results]
    return results


class _OneOf:
    def __init__(self, term: Term) -> None:
        self._term, self._numbers, self._texts = term, set[float](), set[bytes]()

    def add(self, literal: bytes) -> None:
        if literal[0] in NUMBERS:
            self._numbers.add(as_number(literal))
        else:
            self._texts.add(literal)

    def __call__(self, candidates: Candidates) -> list[bool]:
        results = [value in self._texts for value in candidates.values(self._term)]
        if not self._numbers:
            return results
        return list(
            map(operator.or_, results, map(self._numbers.__contains__, candidates.numbers(self._term)))
        )


class Comparison:
    def __init__(self, left: Term, sign: bytes, right: Term) -> None:
        if left.is_constant and sign != b"=~":
            left, sign, right = right, _MIRRORED.get(sign, sign), left
        self.left, self.sign, self.right = left, sign, right

    def __call__(self, candidates: Candidates) -> list[bool]:
        search, compare = candidates.search, _OPERATORS.get(self.sign)
        constant = self.right.constant(search) if self.right.is_constant else None
        if compare is not None and isinstance(constant, bytes):
            if constant[0] in NUMBERS:
                return list(map(compare, candidates.numbers(self.left), repeat(as_number(constant))))
            if constant[0] not in (OBJECT, ARRAY) and self.sign not in _MIRRORED:  # it has one spelling
                values = candidates.values(self.left)
                search.spend(0, text_loops.short_bytes(values, len(constant)))
                return list(map(compare, values, repeat(constant)))
        pairs = zip(candidates.values(self.left), candidates.values(self.right), strict=True)
        return [self._holds(first, second, search) for first, second in pairs]

    def _holds(self, first: Node | None, second: Node | None, search: Search) -> bool:
        if first is None or second is None:
            return self.sign == b"!="
        if self.sign == b"=~":
            return _matches(first, second, search)
        if self.sign in _MIRRORED:
            return _is_ordered(first, _OPERATORS[self.sign], second, search)
        return are_equal(first, second, search.spend) == (self.sign == b"==")


def _is_ordered(first: Node, order: Callable[[Any, Any], bool], second: Node, search: Search) -> bool:
    if not (isinstance(first, bytes) and isinstance(second, bytes)):
        return False
    search.spend(PYTHON_STEP, 4 * (len(first) + len(second)))
    if first[0] in NUMBERS and second[0] in NUMBERS:
        return order(as_number(first), as_number(second))
    if first[0] == second[0] == STRING:
        return order(string_of(first), string_of(second))
    are_constants = (first[0] in BOOLEANS and second[0] in BOOLEANS) or first == second == b"null"
    return are_constants and order(first, second)


def _matches(text: Node, pattern: Node, search: Search) -> bool:
    if not (kind_of(text) == kind_of(pattern) == STRING) or len(pattern) > MAX_PATTERN_BYTES:
        return False
    try:
        compiled = _compiled(bytes(pattern))
    except ImportError as error:  # it is not installed where it has no wheel
        message = NEEDS_RE2 if isinstance(error, ModuleNotFoundError) else f"ERR {error}"
        # A write from the primary or the AOF must not be skipped, so it stops the node.
        raise (RuntimeError if search.is_replay else CommandError)(message) from error
    states = 0 if compiled is None else compiled.programsize
    if pattern != search.last_pattern:  # the cache must not decide what a write may do
        search.last_pattern = pattern
        search.spend(_COMPILING + (3 * states or _FAILED_COMPILING))
    search.spend(2 * PYTHON_STEP, len(text) * (1 + states // STATES_PER_PASS) * READS_PER_PASS)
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
