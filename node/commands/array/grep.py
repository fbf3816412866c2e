"""ARGREP. It searches the array as it was at the start, in steps."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import compress

from shoal.node.commands.array.elements import index_reply, parse_index, parse_limit, read_array
from shoal.node.commands.array.expressions import TOO_COMPLEX, compile_expression
from shoal.node.commands.array.long_reads import run_read
from shoal.node.commands.budget import BYTES_PER_UNIT, CHECK_EVERY, Budget
from shoal.node.commands.call import Call, Steps
from shoal.node.commands.options import SYNTAX_ERROR
from shoal.node.dataset.algorithms.glob import compile_glob
from shoal.node.dataset.algorithms.numbers import INT64_MAX
from shoal.node.dataset.array_type import Run
from shoal.node.resp.replies import CommandError, Reply

MAX_PREDICATES, MAX_EXPRESSION_BYTES = 250, 2048
MAX_STATES = 100_000
MAX_ELEMENT_COST = 1 << 24
"""One element cannot be searched in steps. At worst, it costs its bytes times the states of the patterns."""
_TOO_LARGE = "ERR an element is too large for these patterns"
_STEP_COST = CHECK_EVERY * BYTES_PER_UNIT
_CALL_COST = 8

Test = Callable[[list[bytes]], Iterable[object]]


class _Search:
    def __init__(self, arguments: Sequence[bytes]) -> None:
        self._limit, self._combine, self._states = INT64_MAX, any, 0
        predicates: list[tuple[bytes, bytes]] = []
        flags, rest = set(), iter(arguments)
        for name in map(bytes.upper, rest):
            if name in (b"AND", b"OR"):
                self._combine = all if name == b"AND" else any
            elif name in (b"WITHVALUES", b"NOCASE"):
                flags.add(name)
            elif (
                name not in (b"LIMIT", b"EXACT", b"MATCH", b"GLOB", b"RE")
                or (text := next(rest, None)) is None
            ):
                raise CommandError(SYNTAX_ERROR)
            elif name == b"LIMIT":
                self._limit = parse_limit(text)
            elif len(predicates) == MAX_PREDICATES:
                raise CommandError(f"ERR too many predicates, maximum is {MAX_PREDICATES}")
            elif name == b"RE" and len(text) > MAX_EXPRESSION_BYTES:
                raise CommandError(
                    f"ERR regular expression is too long, maximum is {MAX_EXPRESSION_BYTES} bytes"
                )
            else:
                predicates.append((name, text))
        if not predicates:
            raise CommandError(SYNTAX_ERROR)
        self._with_values, self._ignores_case = b"WITHVALUES" in flags, b"NOCASE" in flags
        self._tests = [self._compile(name, text) for name, text in predicates]

    def _compile(self, name: bytes, text: bytes) -> Test:
        if name == b"RE":
            matches, states = compile_expression(text, self._ignores_case)
            self._add_states(max(states, len(text)), TOO_COMPLEX)
            return partial(map, matches)
        text = text.lower() if self._ignores_case else text
        self._add_states(len(text) if name == b"GLOB" else 1, "ERR the patterns are too long")
        if name == b"GLOB":
            return partial(map, compile_glob(text))
        if name == b"EXACT":
            return lambda texts: [each == text for each in texts]
        return partial(_contain, text)

    def _add_states(self, states: int, error: str) -> None:
        self._states += max(states, 1)
        if self._states > MAX_STATES:
            raise CommandError(error)

    def _batches(self, indexes: Sequence[int], texts: list[bytes]) -> Iterator[tuple[Run, int]]:
        """Halve a run until each part fits in a step. Yields the parts with their costs."""
        cost = (sum(map(len, texts)) + _CALL_COST * len(texts)) * self._states
        if cost > _STEP_COST and (half := len(texts) // 2):
            yield from self._batches(indexes[:half], texts[:half])
            yield from self._batches(indexes[half:], texts[half:])
        elif cost > MAX_ELEMENT_COST and self._states > 1:
            raise CommandError(_TOO_LARGE)
        else:
            yield (indexes, texts), cost

    def _passing(self, texts: list[bytes]) -> Iterable[int]:
        texts = list(map(bytes.lower, texts)) if self._ignores_case else texts
        columns = [test(texts) for test in self._tests]
        passes = columns[0] if len(columns) == 1 else map(self._combine, zip(*columns, strict=True))
        return compress(range(len(texts)), passes)

    def run(self, runs: Iterator[Run], budget: Budget) -> Steps:
        found: list[Reply] = []
        for run in runs:
            for (indexes, texts), cost in self._batches(*run):
                for rank in self._passing(texts):
                    index = index_reply(indexes[rank])
                    found.append([index, texts[rank]] if self._with_values else index)
                    if len(found) == self._limit:
                        return found
                if budget.spend(len(self._tests), cost):
                    yield
        return found


def _contain(wanted: bytes, texts: list[bytes]) -> list[bool]:
    if wanted not in b"".join(texts):
        return [False] * len(texts)
    return [each.find(wanted) >= 0 for each in texts]  # `in` is slower: it first tries for an integer


def argrep(call: Call, key: bytes, first: bytes, last: bytes, *arguments: bytes) -> Reply:
    bounds = [None if text == b"+" else 0 if text == b"-" else parse_index(text) for text in (first, last)]
    search, value = _Search(arguments), read_array(call, key)
    if not value:
        return []
    start, end = (value.span() - 1 if bound is None else bound for bound in bounds)
    return run_read(call, search.run(value.runs(start, end, is_frozen=True), Budget()))
