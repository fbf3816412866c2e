"""The commands that read documents."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from shoal.node.modules.json.arguments import existing, no_such_path, read, wrong_arity, wrong_kind
from shoal.node.modules.json.document import Document
from shoal.node.modules.json.limits import (
    MAX_BYTES,
    PYTHON_STEP,
    TOO_LARGE_REPLY,
    TOO_MUCH_LAYOUT,
    WORK_PER_PATH,
    memory_for,
)
from shoal.node.modules.json.nodes import (
    ARRAY,
    BOOLEANS,
    NUMBERS,
    OBJECT,
    STRING,
    Node,
    count_of,
    elements_of,
    follow,
    kind_of,
    members_of,
)
from shoal.node.modules.json.path_budget import PathBudget, budget_for, measure
from shoal.node.modules.json.path_parser import path_of
from shoal.node.modules.json.paths import Path
from shoal.node.modules.json.syntax_errors import NOT_UTF8, is_utf8
from shoal.node.modules.json.text import as_number, decode, encode, indented, string_of, text_loops
from shoal.plugin import Budget, Call, CommandError, Reply, Status

WRONG_FORMAT = "ERR wrong reply format"
NO_FORMAT_IN_RESP2 = "ERR FORMAT argument is not supported on RESP2"

_TYPE_NAMES = {
    OBJECT: b"object",
    ARRAY: b"array",
    STRING: b"string",
    ord("n"): b"null",
    **dict.fromkeys(BOOLEANS, b"boolean"),
}
_OPTIONS = frozenset({b"INDENT", b"NEWLINE", b"SPACE", b"FORMAT", b"NOESCAPE"})
_CONVERTING = 6
"""The work for each byte that becomes the types of RESP."""
_JOINED_AT_ONCE = 4096
_FEW_PATHS = 4
"""So many fixed paths cannot use up a budget, and so need none."""
_ROUTE = attrgetter("route")
_ARRAY_MARK, _OBJECT_MARK = Status(b"["), Status(b"{")
_HELP = (b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message")


class Layout(NamedTuple):
    """How values are returned."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""
    format: bytes = b"STRING"
    spacing: Budget | None = None
    """What the first three may add to the reply, if there are any."""

    def text(self, text: bytes) -> bytes:
        return text if self.spacing is None else indented(text, *self[:3], self.spacing)

    def expanded(self, node: Node) -> Reply:
        """EXPAND gives a value in the types of RESP3. EXPAND1 does that only for numbers and constants."""
        kind = kind_of(node)
        if kind in NUMBERS:
            return as_number(bytes(node))
        if kind not in (OBJECT, ARRAY, STRING):
            constant: bool | None = decode(bytes(node))
            return constant
        if self.format != b"EXPAND":
            return self.text(bytes(node))
        if kind == OBJECT:
            return {string_of(name): self.expanded(member) for name, member in members_of(node).items()}
        return list(map(self.expanded, elements_of(node))) if kind == ARRAY else string_of(bytes(node))


_PLAIN = Layout()


def json_get(call: Call, key: bytes, written: bytes = b".", *rest: bytes) -> Reply:
    path = path_of(written)
    if rest or (path.is_legacy and written.upper() in _OPTIONS):
        return _get_with_options(call, key, (written, *rest))
    document = read(call, key)
    return None if document is None else _text_at(path, document.node)


def _text_at(path: Path, root: Node) -> bytes:
    if path.route is not None and (node := follow(root, path.route)) is not None:
        text = node if type(node) is bytes else bytes(node)
        return text if path.is_legacy else b"[%b]" % text
    matches = path.select(root)
    if not path.is_legacy:
        return _as_list(matches)
    return bytes(first_of(matches, path))


def _as_list(matches: Sequence[Node]) -> bytes:
    if len(matches) == 1:
        return b"[%b]" % bytes(matches[0])
    _check_size(matches)
    if len(matches) <= _JOINED_AT_ONCE:
        return b"[%b]" % text_loops.joined(matches)
    parts = [b"["]
    for at in range(0, len(matches), _JOINED_AT_ONCE):  # `join` needs 80 bytes for each item
        parts += (text_loops.joined(matches[at : at + _JOINED_AT_ONCE]), b",")
    return b"".join([*parts[:-1], b"]"])


def _check_size(matches: Iterable[Node]) -> None:
    if sum(map(len, matches)) > MAX_BYTES:
        raise CommandError(TOO_LARGE_REPLY)


def first_of(matches: Sequence[Node], path: Path) -> Node:
    if not matches:
        raise no_such_path(path.text)
    return matches[0]


def _get_with_options(call: Call, key: bytes, arguments: Sequence[bytes]) -> Reply:
    paths, layout = _get_options(call, arguments)
    document = read(call, key)
    if document is None:
        return None
    is_expanded = layout.format != b"STRING" and call.protocol == 3
    if layout.indent or layout.newline or layout.space:
        spacing = Budget(size=memory_for(4 * len(document.node)), error=TOO_MUCH_LAYOUT)
        layout = Layout(layout.indent, layout.newline, layout.space, layout.format, spacing)
    if len(paths) == 1 and not is_expanded:
        return layout.text(_text_at(paths[0], document.node))
    if len(paths) <= _FEW_PATHS and not is_expanded and None not in map(_ROUTE, paths):
        return layout.text(_by_path(paths, document.node, None))
    budget = budget_for(len(document.node), extra=WORK_PER_PATH * len(paths))
    if is_expanded:
        each = [[] if path.error else _to_convert(path, document, budget) for path in paths]
        return [list(map(layout.expanded, matches)) for matches in each]
    return layout.text(_by_path(paths, document.node, budget))


def _by_path(paths: Sequence[Path], root: Node, budget: PathBudget | None) -> bytes:
    """Return an object with a member for each valid path."""
    found: dict[bytes, list[Node]] = {}
    is_legacy = True
    for path in paths:
        is_legacy &= path.is_legacy
        if not path.error and path.written not in found:
            found[path.written] = path.select(root, budget)
    _check_size(chain.from_iterable(found.values()))
    members = {}
    for written, matches in found.items():
        if is_legacy and not matches:
            raise no_such_path(written)
        members[encode(written.decode())] = matches[0] if is_legacy else _as_list(matches)
    return text_loops.object_text(members)


def _to_convert(path: Path, document: Document, budget: PathBudget) -> list[Node]:
    matches = path.select(document.node, budget)
    budget.spend(_CONVERTING * measure(matches)[0])
    return matches


def _get_options(call: Call, arguments: Sequence[bytes]) -> tuple[list[Path], Layout]:
    paths, options, rest = [], {}, iter(arguments)
    for argument in rest:
        name = argument.upper()
        if name not in _OPTIONS:
            paths.append(path_of(argument))
        elif name == b"FORMAT" and call.protocol == 2 and not paths:
            raise CommandError(NO_FORMAT_IN_RESP2)
        elif name != b"NOESCAPE":
            if (value := next(rest, None)) is None:
                raise wrong_arity("json.get")
            if not is_utf8(value):
                raise CommandError(NOT_UTF8)
            if name == b"FORMAT" and value not in (b"STRING", b"EXPAND1", b"EXPAND"):
                raise CommandError(WRONG_FORMAT)
            options[name.lower().decode()] = value
    return paths or [path_of(b".")], Layout(**options, spacing=None) if options else _PLAIN


def json_mget(call: Call, *arguments: bytes) -> Reply:
    path, values = path_of(arguments[-1]), map(call.db.read, arguments[:-1])
    documents = [value if type(value) is Document else None for value in values]
    budget = None
    if path.route is None or len(documents) > _FEW_PATHS:
        distinct = set(filter(None, documents))
        budget = budget_for(sum([len(each.node) for each in distinct]), extra=WORK_PER_PATH * len(distinct))
    found = [None if each is None or path.error else path.select(each.node, budget) for each in documents]
    _check_size(chain.from_iterable(filter(None, found)))
    if path.is_legacy:
        return [bytes(matches[0]) if matches else None for matches in found]
    return [None if matches is None else _as_list(matches) for matches in found]


def _valid_matches(path: Path, document: Document | None) -> list[Node] | None:
    """For the commands that treat an invalid path like a missing key."""
    return None if document is None or path.error else path.select(document.node)


def type_name(node: Node) -> bytes:
    if name := _TYPE_NAMES.get(kind_of(node)):
        return name
    return b"integer" if bytes(node).lstrip(b"-").isdigit() else b"number"


def json_type(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    reply: Reply
    if document is None or path.is_legacy:
        matches = _valid_matches(path, document)
        reply = type_name(matches[0]) if matches else None
    else:
        reply = for_each(path, document, None, type_name)
    return [reply] if call.protocol == 3 else reply


def for_each(
    path: Path,
    document: Document,
    kind: int | None,
    answer: Callable[[Node], Reply],
    budget: PathBudget | None = None,
) -> Reply:
    """Answer for each match, or for each of a kind and with a null for the others."""
    if path.route is not None:
        node = follow(document.node, path.route)
        if budget is not None and node is not None:
            budget.reach(document.node, path.route, node)
        return [] if node is None else [answer(node) if kind in (None, kind_of(node)) else None]
    budget = budget or budget_for(len(document.node), factor=2)
    matches = path.select(document.node, budget)
    budget.spend(PYTHON_STEP * len(matches))
    return [answer(node) if kind in (None, kind_of(node)) else None for node in matches]


def json_strlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        return for_each(path, existing(document), STRING, lambda node: text_loops.string_length(bytes(node)))
    if document is None:
        return None
    node = first_of(path.select(document.node), path)
    if kind_of(node) != STRING:
        raise wrong_kind(b"string", type_name(node))
    return text_loops.string_length(bytes(node))


def json_objlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        if document is None:
            raise no_such_path(path.text, b"not an object")
        return for_each(path, document, OBJECT, count_of)
    if not (matches := _valid_matches(path, document)):
        return None
    if kind_of(node := matches[0]) != OBJECT:
        raise wrong_kind(b"object", type_name(node))
    return count_of(node)


def json_objkeys(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if path.route is not None and not path.is_legacy:
        return for_each(path, existing(document), OBJECT, _names)
    if not path.is_legacy:
        budget = budget_for(len(existing(document).node), factor=2)
        return for_each(path, existing(document), OBJECT, partial(_names, budget=budget), budget)
    if not (matches := _valid_matches(path, document)):
        return None
    if kind_of(matches[0]) != OBJECT:
        raise no_such_path(path.text, b"not an object")
    return _names(matches[0])


def _names(node: Node, budget: Budget | None = None) -> Reply:
    if budget is not None:
        budget.spend(PYTHON_STEP * count_of(node))
    return [string_of(name) for name in members_of(node)]


def json_resp(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if document is None:
        return None
    if path.route is not None:  # a document pays for one pass, so this needs no budget
        return _first_or_each(path, path.select(document.node), _as_resp)
    return _first_or_each(path, _to_convert(path, document, budget_for(len(document.node))), _as_resp)


def _first_or_each(path: Path, matches: list[Node], answer: Callable[[Node], Reply]) -> Reply:
    return answer(first_of(matches, path)) if path.is_legacy else [answer(node) for node in matches]


def _as_resp(node: Node) -> Reply:
    kind = kind_of(node)
    if kind == ARRAY:
        return [_ARRAY_MARK, *map(_as_resp, elements_of(node))]
    if kind == OBJECT:
        parts: list[Reply] = [_OBJECT_MARK]
        for name, member in members_of(node).items():
            parts += (string_of(name), _as_resp(member))
        return parts
    text = bytes(node)
    if kind in NUMBERS:
        return as_number(text)
    return string_of(text) if kind == STRING else Status(text) if kind in BOOLEANS else None


def json_debug(call: Call, subcommand: bytes, *arguments: bytes) -> Reply:
    if subcommand.upper() == b"HELP":
        return list(_HELP)
    if subcommand.upper() != b"MEMORY":
        raise CommandError("ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if not arguments:
        raise wrong_arity("json.debug")
    path, document = path_of(arguments[1] if len(arguments) > 1 else b"."), read(call, arguments[0])
    if document is None:
        return 0 if path.is_legacy else []
    return _first_or_each(path, path.select(document.node), lambda node: node.__sizeof__())
