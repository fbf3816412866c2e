"""The expressions in `[?(...)]`. Each tests a batch of values at once.

A term is an operand of the filter, and a *test* returns a boolean for each candidate. Values are nodes (see
`nodes.py`), so the first byte of a text tells its type. `search.spend(steps, bytes)` charges work to the
command's budget, and raises once that is used up.

A *candidate* is a value that the filter tests, for which `@` stands. A `Batch` has values, and perhaps their
routes (`batches.py`). Stored text is canonical, so equal strings have equal bytes.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import repeat
from typing import Any, TypeAlias

from shoal.node.modules.json import node_loops
from shoal.node.modules.json.batches import (
    SCANNED_BYTES,
    Batch,
    Filter,
    Search,
    Selector,
    fixed_steps,
    route_of,
    select_children,
)
from shoal.node.modules.json.comparing import are_equal
from shoal.node.modules.json.limits import PYTHON_STEP
from shoal.node.modules.json.nodes import (
    ARRAY,
    BOOLEANS,
    NUMBERS,
    OBJECT,
    STRING,
    Node,
    Step,
    follow_each,
    kind_of,
)
from shoal.node.modules.json.path_budget import NoBudget
from shoal.node.modules.json.text import as_number, as_values, string_of
from shoal.plugin import CommandError

NEEDS_RE2 = "ERR the operator =~ needs the Python package google-re2 on the server"
MAX_PATTERN_BYTES = 4096
_MALFORMED = (b"missing ", b"unexpected ", b"trailing ", b"no argument ")
"""How RE2's errors begin for a pattern that is invalid in Redis too."""
STATES_PER_PASS = 32
READS_PER_PASS = 4
"""At worst, matching takes time in proportion to both the text and the compiled pattern."""
KEPT_COLUMNS = 8
"""How many terms' values `Candidates` caches."""
_COMPILING = 100
_FAILED_COMPILING = 10_000
"""The fixed work of compiling a pattern, and what is added for an invalid one."""

_OPERATORS: dict[bytes, Callable[[Any, Any], bool]] = {
    b"==": operator.eq, b"!=": operator.ne,
    b"<": operator.lt, b"<=": operator.le, b">": operator.gt, b">=": operator.ge,
}  # fmt: skip
_MIRRORED = {b"<": b">", b"<=": b">=", b">": b"<", b">=": b"<="}
"""For each ordering operator, the one that gives the same result with the operands swapped."""
_WITHOUT_LIMITS = Search(b"null", NoBudget(0))
"""The search without limits that all simple filters share. They use neither its root nor its caches."""

Column: TypeAlias = "Sequence[Node | None]"
"""A term's value for each candidate."""


class Term:
    """An operand: a literal, or a path from the candidate (`@`) or from the root (`$`).

    The value of a path is None unless it has exactly one match.
    """

    __slots__ = ("_route", "is_constant", "is_literal", "selectors", "text")

    def __init__(self, text: bytes, selectors: Sequence[Selector] = ()) -> None:
        self.text = text
        self.selectors = selectors
        self._route = route_of(selectors)
        """The path's names and indexes, or None if it has any other segment or a negative index."""
        self.is_literal = not text.startswith((b"@", b"$"))
        self.is_constant = not text.startswith(b"@")
        """Whether its value is the same for all candidates."""

    @property
    def is_local(self) -> bool:
        """Whether it is a literal, or a path from `@` that has only single names and non-negative indexes."""
        return self.is_literal or (not self.is_constant and self._route is not None)

    def constant(self, search: Search) -> Node | None:
        """Return the value of a constant term. A path from the root is evaluated once in each search."""
        if self.is_literal:
            return self.text
        if self.text not in search.from_root:
            search.enter(fixed_steps(self.selectors))  # what it searches adds to the budget's allowance
            search.from_root[self.text] = self._only_matches([search.root], search)[0]
        return search.from_root[self.text]

    def values(self, nodes: list[Node], search: Search) -> Column:
        """Return the term's value for each candidate in `nodes`."""
        if self.is_constant:
            return [self.constant(search)] * len(nodes)
        search.spend(len(self.selectors) * PYTHON_STEP)
        if (route := self._route) is None:
            return self._only_matches(nodes, search)
        search.spend(
            PYTHON_STEP + len(nodes) * (2 if route else 1), node_loops.short_bytes(nodes, SCANNED_BYTES)
        )
        return follow_each(nodes, route) if route else nodes

    def _only_matches(self, nodes: list[Node], search: Search) -> Column:
        """Return for each node the path's only match in it, or None if it has none or several.

        All are searched at once. Each starts with its position as its route, so the first step of a match's
        route tells which node it is in.
        """
        found: dict[Step, Node | None] = {}
        for batch in search.batches(self.selectors, Batch(nodes, [(at,) for at in range(len(nodes))])):
            for route, node in batch.matches():
                found[route[0]] = None if route[0] in found else node
        return list(map(found.get, range(len(nodes))))


class Candidates:
    """The values that a filter tests, with a cache of what the latest terms evaluate to for them."""

    def __init__(self, nodes: list[Node], search: Search) -> None:
        self.nodes = nodes
        self.search = search
        self._values: dict[bytes, Column] = {}
        self._numbers: dict[bytes, list[float]] = {}

    def values(self, term: Term) -> Column:
        """Return a term's value for each candidate. A full cache is emptied."""
        self.search.spend(3 * PYTHON_STEP + len(self.nodes))
        if term.text not in self._values:
            if len(self._values) >= KEPT_COLUMNS:
                self._values.clear()
                self._numbers.clear()
            self._values[term.text] = term.values(self.nodes, self.search)
        return self._values[term.text]

    def numbers(self, term: Term) -> list[float]:
        """Return a term's value for each candidate as a number.

        NaN stands for any other value, since it passes only `!=`.
        """
        values = self.values(term)
        if term.text not in self._numbers:
            self.search.spend(2 * len(values))
            numbers = as_values(node_loops.numbers_text(values, NUMBERS))
            if None in numbers:
                numbers = [math.nan if number is None else number for number in numbers]
            self._numbers[term.text] = numbers
        return self._numbers[term.text]


Test: TypeAlias = Callable[[Candidates], list[bool]]


def filter_for(test: Test, *, is_simple: bool) -> Filter:
    """Return the selector for a filter expression.

    A simple one is in a short path, has only local terms (`Term.is_local`), and does not use `=~`. So it can
    test the values of a few pieces of a document without a budget.
    """
    return Filter(partial(_select_passing, test), partial(_test_texts, test) if is_simple else None)


def _test_texts(test: Test, texts: list[Node]) -> list[bool]:
    """Return for each text whether it passes a simple filter's test. No budget is charged."""
    return test(Candidates(texts, _WITHOUT_LIMITS))


def _select_passing(test: Test, batch: Batch, search: Search) -> Iterator[Batch]:
    """Yield the children that pass a test. A value that is no container is tested itself."""
    for each in select_children(batch, search, keeps_scalars=True):
        if each.nodes:
            search.scan(each.nodes)
            yield each.only(test(Candidates(each.nodes, search)))


def exists(term: Term) -> Test:
    """Return the test for a term without a comparison, such as `@.a`: whether it has a value."""
    return lambda candidates: [value is not None for value in candidates.values(term)]


def any_of_all(alternatives: Sequence[Sequence[Test]]) -> Test:
    """Return the test for `a && b || c && d`, given as `[[a, b], [c, d]]`.

    Alternatives that compare one term with literals, such as `@.a == 1 || @.a == 2`, become one set lookup.
    """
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
    """Evaluate tests that are joined by `||` if `decisive` is True, or by `&&` if it is False.

    One `decisive` result decides a candidate. Once most are decided, the later tests see only the others.
    """
    results = [not decisive] * len(candidates.nodes)
    for done, test in enumerate(tests, 1):
        candidates.search.spend(3 * PYTHON_STEP)
        results = list(map(operator.or_ if decisive else operator.and_, results, test(candidates)))
        if done < len(tests) and 2 * results.count(decisive) > len(results):
            undecided = [
                node for node, result in zip(candidates.nodes, results, strict=True) if result != decisive
            ]
            later = iter(
                _combined(decisive, tests[done:], Candidates(undecided, candidates.search))
                if undecided
                else ()
            )
            return [result if result == decisive else next(later) for result in results]
    return results


class _OneOf:
    """The test whether a term equals any of several literals. Numbers compare by value, others by text."""

    def __init__(self, term: Term) -> None:
        self._term = term
        self._numbers = set[float]()
        self._texts = set[bytes]()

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
    """The test `left sign right`. Except for `=~`, a constant operand is moved to the right."""

    def __init__(self, left: Term, sign: bytes, right: Term) -> None:
        if left.is_constant and sign != b"=~":
            left, right = right, left
            sign = _MIRRORED.get(sign, sign)
        self.left = left
        self.sign = sign
        self.right = right

    def __call__(self, candidates: Candidates) -> list[bool]:
        """Return whether the comparison holds for each candidate. Common constants take a loop in C."""
        search = candidates.search
        compare = _OPERATORS.get(self.sign)
        constant = self.right.constant(search) if self.right.is_constant else None
        if compare is not None and isinstance(constant, bytes):
            if constant[0] in NUMBERS:
                return list(map(compare, candidates.numbers(self.left), repeat(as_number(constant))))
            if constant[0] not in (OBJECT, ARRAY) and self.sign not in _MIRRORED:  # it has one spelling
                values = candidates.values(self.left)
                search.spend(0, node_loops.short_bytes(values, len(constant)))
                return list(map(compare, values, repeat(constant)))
        pairs = zip(candidates.values(self.left), candidates.values(self.right), strict=True)
        return [self._holds(first, second, search) for first, second in pairs]

    def _holds(self, first: Node | None, second: Node | None, search: Search) -> bool:
        """Whether the comparison holds for one pair of values. A missing value passes only `!=`."""
        if first is None or second is None:
            return self.sign == b"!="
        if self.sign == b"=~":
            return _matches(first, second, search)
        if self.sign in _MIRRORED:
            return _is_ordered(first, _OPERATORS[self.sign], second, search)
        return are_equal(first, second, search.spend) == (self.sign == b"==")


def _is_ordered(first: Node, order: Callable[[Any, Any], bool], second: Node, search: Search) -> bool:
    """Apply `<`, `<=`, `>` or `>=`. It is false unless both values are scalars of the same type."""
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
    """Evaluate `text =~ pattern`: whether the regular expression matches anywhere in the string.

    It is false if either is no string, or if the pattern is malformed. One that Redis may accept, but that
    cannot be compiled here, raises CommandError. In a replay it is false, as when 0.7 or earlier logged it.
    """
    if not (kind_of(text) == kind_of(pattern) == STRING):
        return False
    try:
        compiled = _compiled(bytes(pattern))
    except CommandError:
        if not search.is_replay:
            raise
        compiled = None
    except ImportError as error:  # it is not installed where it has no wheel
        message = NEEDS_RE2 if isinstance(error, ModuleNotFoundError) else f"ERR {error}"
        # A write from the primary or the AOF must not be skipped, so it stops the node.
        raise (RuntimeError if search.is_replay else CommandError)(message) from error
    states = 0 if compiled is None else compiled.programsize
    # Charge for compiling even after a hit in `_compiled`, so that a refusal does not depend on that cache.
    if pattern != search.last_pattern:
        search.last_pattern = pattern
        search.spend(_COMPILING + (3 * states or _FAILED_COMPILING))
    search.spend(2 * PYTHON_STEP, len(text) * (1 + states // STATES_PER_PASS) * READS_PER_PASS)
    return compiled is not None and compiled.search(string_of(bytes(text))) is not None


@lru_cache(maxsize=16)
def _compiled(pattern: bytes) -> Any:
    """Compile a JSON string as a regular expression, or return None if it is malformed.

    RE2 has most of the syntax of Redis's patterns, and like them it takes linear time. `re` may take forever.
    Raises CommandError for a pattern beyond its syntax or the limits.
    """
    if len(pattern) > MAX_PATTERN_BYTES:
        raise CommandError(f"ERR the regular expression is longer than {MAX_PATTERN_BYTES} bytes")
    import re2

    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    options.max_mem = 1 << 20
    try:
        return re2.compile(string_of(pattern), options)
    except re2.error as error:
        reason: bytes = error.args[0]
        if reason.startswith(_MALFORMED):
            return None  # as in Redis, it matches nothing
        kind = reason.partition(b":")[0].decode()
        raise CommandError(f"ERR the regular expression is not supported: {kind}") from None
