"""The commands for arrays."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from shoal.node.modules.json.arguments import (
    check_growth,
    existing,
    for_change,
    integer_of,
    no_such_path,
    read,
    targets_of,
    value_of,
    wrong_arity,
    wrong_kind,
)
from shoal.node.modules.json.document import Document
from shoal.node.modules.json.limits import PYTHON_STEP
from shoal.node.modules.json.nodes import (
    ARRAY,
    NUMBERS,
    OBJECT,
    Node,
    are_equal,
    as_array,
    count_of,
    follow,
    kind_of,
    packed,
    spliced,
)
from shoal.node.modules.json.path_budget import budget_for
from shoal.node.modules.json.path_parser import path_of
from shoal.node.modules.json.paths import Match, Path
from shoal.node.modules.json.reading import (
    NO_FORMAT_IN_RESP2,
    WRONG_FORMAT,
    Layout,
    first_of,
    for_each,
    type_name,
)
from shoal.node.modules.json.text import as_number, as_values, text_loops
from shoal.plugin import Budget, Call, CommandError, Reply

NOT_AN_ARRAY = b"not an array"


def json_arrlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        return for_each(path, existing(document), ARRAY, count_of)
    if document is None:
        return None
    if not (matches := path.select(document.node)):
        raise no_such_path(written)
    if kind_of(matches[0]) != ARRAY:
        raise no_such_path(written, NOT_AN_ARRAY)
    return count_of(matches[0])


def json_arrindex(call: Call, key: bytes, written: bytes, text: bytes, *limits: bytes) -> Reply:
    path = path_of(written)
    start = integer_of(limits[0]) if limits else 0
    stop = integer_of(limits[1]) if len(limits) > 1 else 0
    if len(limits) > 2:
        raise wrong_arity("json.arrindex")
    value, document = value_of(call, text, "ERR "), read(call, key)
    if document is None:
        raise no_such_path(written)
    budget = budget_for(len(document.node), factor=3)
    index = partial(_Sought(value, budget).index, start, stop)
    if not path.is_legacy:
        return for_each(path, document, ARRAY, index, budget)
    if kind_of(node := first_of(path.select(document.node, budget), path)) != ARRAY:
        raise wrong_kind(b"array", type_name(node))
    return index(node)


class _Sought:
    """The value of JSON.ARRINDEX. Most scalars have one spelling, so their text is compared."""

    def __init__(self, text: bytes, budget: Budget) -> None:
        self._text, self._spend = text, budget.spend
        self._spellings: tuple[bytes, ...] = (b"0.0", b"-0.0") if text in (b"0.0", b"-0.0") else (text,)
        if text[0] in (OBJECT, ARRAY) or (text[0] in NUMBERS and abs(as_number(text)) >= 1 << 63):
            self._spellings = ()
        self._value = None if self._spellings else as_values(text)[0]

    def index(self, start: int, stop: int, node: Node) -> int:
        self._spend(2 * PYTHON_STEP)
        runs: Iterable[tuple[Node, int]]
        if isinstance(node, bytes) and not (start or stop):
            runs = ((node[1:-1], 0),)
        else:
            array = as_array(node)
            start, stop = _clamped(start, array.count), slice(stop or None).indices(array.count)[1]
            runs = array.cut(start, stop)
        for run, count in runs:
            self._spend(PYTHON_STEP, 8 * len(run))
            if (at := self._position(run)) is not None:
                return start + at
            start += count
        return -1

    def _position(self, run: Node) -> int | None:
        if self._spellings:
            padded = b",%b," % run if isinstance(run, bytes) else b""
            first = None
            for spelling in self._spellings:
                if padded.find(b",%b," % spelling) >= 0:
                    texts = text_loops.split(padded, 1, len(padded) - 1)[:first]
                    self._spend(len(texts))
                    if spelling in texts:
                        first = texts.index(spelling)
            return first
        self._spend(len(run) // 2)
        values = as_values(run := bytes(run))
        if self._value in values:  # Python also takes 1 for 1.0 and for true
            for at, text in enumerate(text_loops.split(run, 0, len(run))):
                if values[at] == self._value and are_equal(packed(text), self._text, self._spend, True):
                    return at
        return None


def _clamped(index: int, count: int) -> int:
    """The nearest index that exists, or 0."""
    return max(index + count if index < 0 else min(index, count - 1), 0)


def _change_each(
    document: Document, path: Path, matches: Sequence[Match], change: Callable[[Node], tuple[Node, Reply]]
) -> Reply:
    """Change each match that is an array. Inner arrays come first, because the outer ones move them."""
    if len(matches) == 1 and isinstance(text := matches[0][1], bytes) and text[0] == ARRAY:
        node, result = change(text)
        document.replace(matches[0][0], bytes(node))
        return result if path.is_legacy else [result]
    results: list[Reply] = [None] * len(matches)
    targets = [at for at, (_, node) in enumerate(matches) if kind_of(node) == ARRAY]

    def changed(node: Node) -> Node:
        node, results[at] = change(node)
        return node

    for at in sorted(targets, key=lambda at: -len(matches[at][0])):
        document.update(matches[at][0], changed)
    return results[targets[-1]] if path.is_legacy else results


def json_arrappend(call: Call, key: bytes, written: bytes, *texts: bytes) -> Reply:
    return _insert(call, key, path_of(written), None, texts, "json.arrappend")


def json_arrinsert(call: Call, key: bytes, written: bytes, index: bytes, *texts: bytes) -> Reply:
    return _insert(call, key, path_of(written), integer_of(index), texts, "json.arrinsert")


def _insert(
    call: Call, key: bytes, path: Path, index: int | None, texts: Sequence[bytes], event: str
) -> Reply:
    values = [value_of(call, text) for text in texts]
    document = existing(for_change(call, key))
    matches = path.find(document.node, call.is_replaying)
    targets = []
    for route, node in matches:
        if kind_of(node) == ARRAY:
            if index and abs(index) > count_of(node):
                raise CommandError("ERR index out of bounds")
            targets.append(route)
    if path.is_legacy and not targets:
        raise no_such_path(path.written if index is None else path.text, NOT_AN_ARRAY)
    check_growth(call, document, targets, b"[%b]" % b",".join(values), work=PYTHON_STEP * (len(values) - 1))

    def insert(array: Node) -> tuple[Node, int]:
        count = count_of(array)
        at = count if index is None else index + count if index < 0 else index
        return spliced(array, at, at, values), count + len(values)

    reply = _change_each(document, path, matches, insert)
    if targets:
        call.db.changed(key, event)
    return reply


def json_arrpop(call: Call, key: bytes, *arguments: bytes) -> Reply:
    layout, has_format = None, False
    if len(arguments) > 1 and arguments[0].upper() == b"FORMAT":
        if arguments[1] not in (b"STRINGS", b"EXPAND1", b"EXPAND"):
            raise CommandError(WRONG_FORMAT)
        if call.protocol == 2 and not call.is_replaying:
            raise CommandError(NO_FORMAT_IN_RESP2)
        layout = None if arguments[1] == b"STRINGS" else Layout(format=arguments[1])
        arguments, has_format = arguments[2:], True
    path, index = path_of(arguments[0] if arguments else b"."), -1
    if len(arguments) > 1:
        with suppress(CommandError):  # as in Redis, anything but an integer means the last element
            index = integer_of(arguments[1])
    if path.is_legacy and layout is not None:
        raise CommandError("Legacy paths are supported only with FORMAT STRINGS")
    document = existing(for_change(call, key))
    matches = path.find(document.node, call.is_replaying)
    has_elements = False
    for _, node in targets_of(matches, (ARRAY,), path, NOT_AN_ARRAY):
        has_elements |= len(node) > len(b"[]")

    def pop(array: Node) -> tuple[Node, Reply]:
        at = _clamped(index, count_of(array))
        if (element := follow(array, (at,))) is None:
            return array, None
        return spliced(array, at, at + 1, ()), bytes(element) if layout is None else layout.expanded(element)

    reply = _change_each(document, path, matches, pop)
    if has_elements or path.is_legacy:
        call.db.changed(key, "json.arrpop")
        if has_format:  # a replica of Redis would refuse it
            call.propagate(b"JSON.ARRPOP", key, *arguments)
    return reply


def json_arrtrim(call: Call, key: bytes, written: bytes, first: bytes, last: bytes, *ignored: bytes) -> Reply:
    path, start, stop = path_of(written), integer_of(first), integer_of(last)
    document = existing(for_change(call, key))
    matches = path.find(document.node, call.is_replaying)
    targets = targets_of(matches, (ARRAY,), path, NOT_AN_ARRAY)

    def trim(array: Node) -> tuple[Node, int]:
        count = count_of(array)
        end = min(_clamped(stop, count) + 1, count)
        begin = min(slice(start, None).indices(count)[0], end)
        if end < count:
            array = spliced(array, end, count, ())
        return spliced(array, 0, begin, ()) if begin else array, end - begin

    reply = _change_each(document, path, matches, trim)
    if targets:
        call.db.changed(key, "json.arrtrim")
    return reply
