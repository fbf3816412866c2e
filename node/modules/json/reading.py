"""The commands that read documents."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from shoal.node.modules.json.arguments import existing, no_such_path, read, wrong_arity, wrong_kind
from shoal.node.modules.json.document import Document
from shoal.node.modules.json.limits import MAX_BYTES, TOO_LARGE_REPLY
from shoal.node.modules.json.nodes import (
    ARRAY,
    BOOLEANS,
    NUMBERS,
    OBJECT,
    STRING,
    Node,
    elements_of,
    follow,
    kind_of,
    members_of,
)
from shoal.node.modules.json.path_parser import path_of
from shoal.node.modules.json.paths import Match, Path
from shoal.node.modules.json.syntax_errors import NOT_UTF8, is_utf8
from shoal.node.modules.json.text import as_number, decode, encode, indented, string_of
from shoal.plugin import Call, CommandError, Reply, Status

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
_HELP = (b"MEMORY <key> [path] - reports memory usage", b"HELP                - this message")


class Layout(NamedTuple):
    """How values are returned."""

    indent: bytes = b""
    newline: bytes = b""
    space: bytes = b""
    format: bytes = b"STRING"

    def text(self, text: bytes) -> bytes:
        return indented(text, *self[:3]) if any(self[:3]) else text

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


def json_get(call: Call, key: bytes, written: bytes = b".", *rest: bytes) -> Reply:
    path = path_of(written)
    if rest or (path.is_legacy and written.upper() in _OPTIONS):
        return _get_with_options(call, key, (written, *rest))
    document = read(call, key)
    return None if document is None else _text_at(path, document.node)


def _text_at(path: Path, root: Node) -> bytes:
    if path.route is not None and (node := follow(root, path.route)) is not None:
        return bytes(node) if path.is_legacy else b"[%b]" % bytes(node)
    matches = path.find(root)
    if not path.is_legacy:
        return _as_list(matches)
    return bytes(first_of(matches, path))


def _as_list(matches: Sequence[Match]) -> bytes:
    _check_size(matches)
    return b"[%b]" % b",".join([bytes(node) for _, node in matches])


def _check_size(matches: Sequence[Match]) -> None:
    if sum(len(node) for _, node in matches) > MAX_BYTES:
        raise CommandError(TOO_LARGE_REPLY)


def first_of(matches: Sequence[Match], path: Path) -> Node:
    if not matches:
        raise no_such_path(path.text)
    return matches[0][1]


def _get_with_options(call: Call, key: bytes, arguments: Sequence[bytes]) -> Reply:
    paths, layout = _get_options(call, arguments)
    document = read(call, key)
    if document is None:
        return None
    is_expanded = call.protocol == 3 and layout.format != b"STRING"
    if len(paths) == 1 and not is_expanded:
        return layout.text(_text_at(paths[0], document.node))
    found = {path.written: path.find(document.node) for path in paths if not path.error}
    _check_size([match for path in paths for match in found.get(path.written, ())])
    if is_expanded:
        return [[layout.expanded(node) for _, node in found.get(path.written, ())] for path in paths]
    is_legacy, members = all(path.is_legacy for path in paths), []
    for written, matches in found.items():
        if is_legacy and not matches:
            raise no_such_path(written)
        text = bytes(matches[0][1]) if is_legacy else _as_list(matches)
        members.append(b"%b:%b" % (encode(written.decode()), text))
    return layout.text(b"{%b}" % b",".join(members))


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
    return paths or [path_of(b".")], Layout(**options)


def json_mget(call: Call, *arguments: bytes) -> Reply:
    path, values = path_of(arguments[-1]), map(call.db.read, arguments[:-1])
    found = [_valid_matches(path, value) if isinstance(value, Document) else None for value in values]
    _check_size([match for matches in found for match in matches or ()])
    if path.is_legacy:
        return [bytes(matches[0][1]) if matches else None for matches in found]
    return [None if matches is None else _as_list(matches) for matches in found]


def _valid_matches(path: Path, document: Document | None) -> list[Match] | None:
    """For the commands that treat an invalid path like a missing key."""
    return None if document is None or path.error else path.find(document.node)


def type_name(node: Node) -> bytes:
    if name := _TYPE_NAMES.get(kind_of(node)):
        return name
    return b"integer" if type(decode(bytes(node))) is int else b"number"


def json_type(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    reply: Reply
    if document is None or path.is_legacy:
        matches = _valid_matches(path, document)
        reply = type_name(matches[0][1]) if matches else None
    else:
        reply = [type_name(node) for _, node in path.find(document.node)]
    return [reply] if call.protocol == 3 else reply


def for_each(path: Path, document: Document, kind: int, answer: Callable[[Node], Reply]) -> Reply:
    """Answer for each match of a kind, and with a null for the others."""
    return [answer(node) if kind_of(node) == kind else None for _, node in path.find(document.node)]


def json_strlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        return for_each(path, existing(document), STRING, lambda node: len(string_of(bytes(node))))
    if document is None:
        return None
    node = first_of(path.find(document.node), path)
    if kind_of(node) != STRING:
        raise wrong_kind(b"string", type_name(node))
    return len(string_of(bytes(node)))


def json_objlen(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        if document is None:
            raise no_such_path(path.text, b"not an object")
        return for_each(path, document, OBJECT, lambda node: len(members_of(node)))
    if not (matches := _valid_matches(path, document)):
        return None
    if kind_of(node := matches[0][1]) != OBJECT:
        raise wrong_kind(b"object", type_name(node))
    return len(members_of(node))


def json_objkeys(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    if not path.is_legacy:
        return for_each(path, existing(document), OBJECT, _names)
    if not (matches := _valid_matches(path, document)):
        return None
    if kind_of(matches[0][1]) != OBJECT:
        raise no_such_path(path.text, b"not an object")
    return _names(matches[0][1])


def _names(node: Node) -> Reply:
    return list(map(string_of, members_of(node)))


def json_resp(call: Call, key: bytes, written: bytes = b".", *ignored: bytes) -> Reply:
    path, document = path_of(written), read(call, key)
    return None if document is None else _first_or_each(path, document, _as_resp)


def _first_or_each(path: Path, document: Document, answer: Callable[[Node], Reply]) -> Reply:
    matches = path.find(document.node)
    return answer(first_of(matches, path)) if path.is_legacy else [answer(node) for _, node in matches]


def _as_resp(node: Node) -> Reply:
    kind = kind_of(node)
    if kind == ARRAY:
        return [Status(b"["), *map(_as_resp, elements_of(node))]
    if kind == OBJECT:
        parts: list[Reply] = [Status(b"{")]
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
    return _first_or_each(path, document, lambda node: node.__sizeof__())
