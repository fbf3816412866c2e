"""The commands that read documents.

`written` is a path as the client wrote it. A JSONPath, which begins with `$`, gets a result for each match. A
legacy path gets only that of its first match. `path.route` has the names and indexes of a path that needs no
search, and is otherwise None. A node is a value as `nodes.py` stores it.

A node's *kind* is the first byte of its text. A budget bounds the work of a path that searches, and raises
once that is spent (`path_budget.py`). A *simple* path within a short text needs none, and `select_simple`
returns None for any other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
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
from shoal.node.modules.json.text import as_number, decode, indented, node_loops, string_of, text_loops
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
"""The work for each value or name that is converted to the types of RESP."""
_JOINED_AT_ONCE = 4096
_FEW_PATHS = 4
"""So many simple paths cannot use up a budget, and so need none."""
_ARRAY_MARK = Status(b"[")
_OBJECT_MARK = Status(b"{")
_HELP = (b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message")


class Layout(NamedTuple):
    """How values are returned: the options INDENT, NEWLINE, SPACE and FORMAT of JSON.GET."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""
    format: bytes = b"STRING"
    spacing: Budget | None = None
    """What the first three may add to the reply, if there are any."""

    def text(self, text: bytes) -> bytes:
        """Return a JSON text with the spacing that the options ask for."""
        return text if self.spacing is None else indented(text, *self[:3], self.spacing)

    def expanded(self, node: Node) -> Reply:
        """Convert a value to a reply, for the formats EXPAND and EXPAND1.

        EXPAND gives it in the types of RESP3. EXPAND1 does that only for numbers, booleans and null, and
        gives other values as JSON text.
        """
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
    """JSON.GET: return the matches as JSON text. One path without options takes the fast path."""
    path = path_of(written)
    if rest or (path.is_legacy and written.upper() in _OPTIONS):
        return _get_with_options(call, key, (written, *rest))
    document = read(call, key)
    return None if document is None else _text_at(path, document.node)


def _text_at(path: Path, root: Node) -> bytes:
    """Return the text for one path: a JSON array of its matches, or the first match of a legacy path."""
    if path.route is not None and (node := follow(root, path.route)) is not None:
        text = node if type(node) is bytes else bytes(node)
        return text if path.is_legacy else b"[%b]" % text
    matches = path.select(root)
    if not path.is_legacy:
        return _as_list(matches)
    return bytes(first_of(matches, path))


def _as_list(matches: list[Node]) -> bytes:
    """Return the text of a JSON array that holds the matches."""
    if len(matches) == 1:
        node = matches[0]
        return b"[%b]" % (node if type(node) is bytes else bytes(node))
    _check_size((matches,))
    if len(matches) <= _JOINED_AT_ONCE:
        return b"[%b]" % node_loops.joined(matches)
    parts = [b"["]
    for at in range(0, len(matches), _JOINED_AT_ONCE):  # `join` needs 80 bytes for each item
        parts += (node_loops.joined(matches[at : at + _JOINED_AT_ONCE]), b",")
    return b"".join([*parts[:-1], b"]"])


def _check_size(lists: Iterable[list[Node]]) -> None:
    """Refuse a reply whose values are together longer than `MAX_BYTES`."""
    if node_loops.total_bytes(lists) > MAX_BYTES:
        raise CommandError(TOO_LARGE_REPLY)


def first_of(matches: Sequence[Node], path: Path) -> Node:
    """Return the first match, which a legacy path stands for. Raises CommandError if there is none."""
    if not matches:
        raise no_such_path(path.text)
    return matches[0]


def _get_with_options(call: Call, key: bytes, arguments: Sequence[bytes]) -> Reply:
    """Run JSON.GET with options or several paths.

    The reply is one JSON text. With the format EXPAND or EXPAND1 in RESP3, it is a list of converted matches
    for each path.
    """
    paths, layout = _get_options(call, arguments)
    document = read(call, key)
    if document is None:
        return None
    if layout is _PLAIN:
        return _text_for(paths, document.node)
    if layout.indent or layout.newline or layout.space:
        spacing = Budget(size=memory_for(4 * len(document.node)), error=TOO_MUCH_LAYOUT)
        layout = Layout(layout.indent, layout.newline, layout.space, layout.format, spacing)
    if layout.format == b"STRING" or call.protocol != 3:
        return layout.text(_text_for(paths, document.node))
    budget = _shared_budget(paths, document.node)
    matches_by_path = [[] if path.error else _to_convert(path, document, budget) for path in paths]
    return [list(map(layout.expanded, matches)) for matches in matches_by_path]


def _text_for(paths: Sequence[Path], root: Node) -> bytes:
    """Return the text for one path, or else an object with a member for each valid path.

    A member is the array of the path's matches. If all are legacy paths, it is the first match, which must
    exist.
    """
    if len(paths) == 1:
        return _text_at(paths[0], root)
    found = _select_simple(paths, root) or _select_within_budget(paths, root)
    _check_size(found.values())
    members: dict[bytes, Node] = {}
    if _are_legacy(paths):
        for path in paths:
            if path.error:
                continue
            if not (matches := found[path.quoted]):
                raise no_such_path(path.written)
            members[path.quoted] = matches[0]
    else:
        for name, matches in found.items():
            members[name] = _as_list(matches)
    return node_loops.object_text(members)


def _are_legacy(paths: Sequence[Path]) -> bool:
    for path in paths:  # noqa: SIM110 (a generator would take a tenth of the command's time)
        if not path.is_legacy:
            return False
    return True


def _select_simple(paths: Sequence[Path], root: Node) -> dict[bytes, list[Node]] | None:
    """Return the matches by `Path.quoted`, or None if the paths need a budget."""
    if len(paths) > _FEW_PATHS:
        return None
    found = {}
    for path in paths:
        if (matches := path.select_simple(root)) is None:
            return None
        found[path.quoted] = matches
    return found


def _select_within_budget(paths: Sequence[Path], root: Node) -> dict[bytes, list[Node]]:
    """Return the matches of each valid path by `Path.quoted`. All paths share one budget."""
    budget = _shared_budget(paths, root)
    found = {}
    for path in paths:
        if not path.error and path.quoted not in found:
            found[path.quoted] = path.select(root, budget)
    return found


def _shared_budget(paths: Sequence[Path], root: Node) -> PathBudget:
    return budget_for(len(root), extra=WORK_PER_PATH * len(paths))


def _to_convert(path: Path, document: Document, budget: PathBudget) -> list[Node]:
    """Return a path's matches, after charging the budget for their conversion to the types of RESP."""
    matches = path.select(document.node, budget)
    budget.spend(_CONVERTING * measure(matches)[0])
    return matches


def _get_options(call: Call, arguments: Sequence[bytes]) -> tuple[list[Path], Layout]:
    """Split the arguments of JSON.GET into paths and options, which may come in any order.

    The default path is the root. NOESCAPE is accepted and ignored.
    """
    paths = []
    options = {}
    rest = iter(arguments)
    for argument in rest:
        name = argument.upper()
        if name not in _OPTIONS:
            paths.append(path_of(argument))
        # After a path, RESP2 accepts a valid FORMAT, which then has no effect.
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
    """JSON.MGET key... path: return each key's matches as JSON text.

    A key that is missing or has another type gives a null. So do an invalid path, and a legacy path without a
    match.
    """
    path = path_of(arguments[-1])
    values = map(call.db.read, arguments[:-1])
    documents = [value if type(value) is Document else None for value in values]
    budget = None
    # A short command can search much, or repeat a large key. Each document adds to the allowance only once.
    if path.route is None or len(documents) > _FEW_PATHS:
        distinct = set(filter(None, documents))
        budget = budget_for(sum([len(each.node) for each in distinct]), extra=WORK_PER_PATH * len(distinct))
    found = [None if each is None or path.error else path.select(each.node, budget) for each in documents]
    _check_size(filter(None, found))
    if path.is_legacy:
        return [bytes(matches[0]) if matches else None for matches in found]
    return [None if matches is None else _as_list(matches) for matches in found]


def _valid_matches(path: Path, document: Document | None) -> list[Node] | None:
    """Return the matches, or None for a missing key or an invalid path, which some commands treat alike."""
    return None if document is None or path.error else path.select(document.node)


def type_name(node: Node) -> bytes:
    """Return the name that JSON.TYPE gives to a value's type."""
    if name := _TYPE_NAMES.get(kind_of(node)):
        return name
    return b"integer" if bytes(node).lstrip(b"-").isdigit() else b"number"


def json_type(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    """JSON.TYPE: return the type of each match. RESP3 gets the same reply inside one more array."""
    path = path_of(written)
    document = read(call, key)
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
    """Return a list with `answer(match)` for each match of a path.

    If `kind` is given, a match of another type gets a null instead. A caller passes a `budget` if `answer`
    spends from it too.
    """
    if path.route is not None:
        node = follow(document.node, path.route)
        if budget is not None and node is not None:
            budget.reach(document.node, path.route, node)
        return [] if node is None else [answer(node) if kind in (None, kind_of(node)) else None]
    matches = path.select_simple(document.node) if budget is None else None
    if matches is None:
        budget = budget or budget_for(len(document.node), factor=2)
        matches = path.select(document.node, budget)
        budget.spend(PYTHON_STEP * len(matches))
    return [answer(node) if kind in (None, kind_of(node)) else None for node in matches]


def json_strlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path = path_of(written)
    document = read(call, key)
    if not path.is_legacy:
        return for_each(path, existing(document), STRING, lambda node: text_loops.string_length(bytes(node)))
    if document is None:
        return None
    node = first_of(path.select(document.node), path)
    if kind_of(node) != STRING:
        raise wrong_kind(b"string", type_name(node))
    return text_loops.string_length(bytes(node))


def json_objlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    """JSON.OBJLEN: return the number of members of each matching object."""
    path = path_of(written)
    document = read(call, key)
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
    """JSON.OBJKEYS: return the names in each matching object. A path that searches has a budget of work."""
    path = path_of(written)
    document = read(call, key)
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
    """Return the decoded names of an object's members."""
    if budget is not None:
        budget.spend(PYTHON_STEP * count_of(node))
    return node_loops.strings_of(members_of(node), string_of)


def json_resp(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path = path_of(written)
    document = read(call, key)
    if document is None:
        return None
    if path.route is not None:  # a document pays for one pass, so this needs no budget
        return _first_or_each(path, path.select(document.node), _as_resp)
    return _first_or_each(path, _to_convert(path, document, budget_for(len(document.node))), _as_resp)


def _first_or_each(path: Path, matches: list[Node], answer: Callable[[Node], Reply]) -> Reply:
    """Return the answer for the first match of a legacy path, or else a list of those for all matches."""
    return answer(first_of(matches, path)) if path.is_legacy else [answer(node) for node in matches]


def _as_resp(node: Node) -> Reply:
    """Convert a value for JSON.RESP. An array or object becomes a list that begins with `[` or `{`."""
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
    """JSON.DEBUG: return the help, or for `MEMORY key [path]` the bytes that each match takes."""
    if subcommand.upper() == b"HELP":
        return list(_HELP)
    if subcommand.upper() != b"MEMORY":
        raise CommandError("ERR unknown subcommand - try `JSON.DEBUG HELP`")
    if not arguments:
        raise wrong_arity("json.debug")
    path = path_of(arguments[1] if len(arguments) > 1 else b".")
    document = read(call, arguments[0])
    if document is None:
        return 0 if path.is_legacy else []
    return _first_or_each(path, path.select(document.node), lambda node: node.__sizeof__())
