"""What the commands share: their keys, their arguments and the errors about them."""

from __future__ import annotations

from collections.abc import Container, Sequence

from shoal.node.modules.json.document import Document
from shoal.node.modules.json.limits import (
    COPYING,
    MAX_BYTES,
    MAX_DEPTH,
    MAX_STORED_DEPTH,
    TOO_DEEP,
    TOO_LARGE,
    TOO_MANY_COPIES,
)
from shoal.node.modules.json.nodes import ARRAY, OBJECT, Route, kind_of
from shoal.node.modules.json.path_budget import PathBudget
from shoal.node.modules.json.paths import Match, Path
from shoal.node.modules.json.syntax_errors import NOT_UTF8, JsonError
from shoal.node.modules.json.text import canonical, text_loops
from shoal.plugin import Call, CommandError, require_integer

WRONG_TYPE = "Existing key has wrong Redis type"
NO_KEY = "ERR could not perform this operation on a key that doesn't exist"
NO_ROOM = "OOM the value would not fit within 'maxmemory'"
SMALL_BYTES = 1 << 20
"""Like any other write, copies of this size may take a node beyond `maxmemory`."""


def read(call: Call, key: bytes) -> Document | None:
    value = call.db.read(key)
    if value is None or type(value) is Document:
        return value
    raise CommandError(WRONG_TYPE, is_conflict=True)


def for_change(call: Call, key: bytes) -> Document | None:
    try:
        return call.db.change_as(key, Document)
    except CommandError:
        raise CommandError(WRONG_TYPE, is_conflict=True) from None


def existing(document: Document | None) -> Document:
    if document is None:
        raise CommandError(NO_KEY, is_conflict=True)
    return document


def value_of(call: Call, text: bytes, error_code: str = "") -> bytes:
    """Return the canonical form of an argument."""
    try:
        return canonical(text, MAX_DEPTH)
    except JsonError as error:
        reason, value_end = str(error), error.value_end
    if call.is_replaying:  # Redis Stack ignores what follows a value
        try:
            return canonical(text[:value_end], MAX_STORED_DEPTH)
        except JsonError:
            pass
    raise CommandError(reason if reason == NOT_UTF8 else error_code + reason)


def integer_of(text: bytes) -> int:
    return require_integer(text, "Couldn't parse as integer")


def wrong_arity(name: str) -> CommandError:
    return CommandError(f"ERR wrong number of arguments for '{name}' command")


def no_such_path(path: bytes, otherwise: bytes = b"") -> CommandError:
    return CommandError(
        b"ERR Path '%b' does not exist%b" % (path, otherwise and b" or " + otherwise), is_conflict=True
    )


def wrong_kind(expected: bytes, found: bytes) -> CommandError:
    return CommandError(b"WRONGTYPE wrong type of path value - expected %b but found %b" % (expected, found))


def targets_of(matches: Sequence[Match], kinds: Container[int], path: Path, otherwise: bytes) -> list[Match]:
    """Return the matches that a write applies to. A legacy path must have one."""
    targets = [match for match in matches if kind_of(match[1]) in kinds]
    if path.is_legacy and not targets:
        raise no_such_path(path.text, otherwise)
    return targets


def check_growth(
    call: Call, document: Document, routes: Sequence[Route], value: bytes, extra: int = 0, work: int = 0
) -> None:
    """Refuse to put a value at these routes if the document would exceed a limit.

    `extra` is further growth, and `work` is what each copy takes besides its bytes.
    """
    if not routes:
        return
    depth = len(routes[0]) if len(routes) == 1 else max(map(len, routes))
    is_replaying = call.keyspace.is_replaying
    room = (MAX_STORED_DEPTH if is_replaying else MAX_DEPTH) - depth
    if len(value) > 2 * room and value[0] in (OBJECT, ARRAY) and text_loops.survey(value)[0] > room:
        raise CommandError(TOO_DEEP)
    if len(document.node) + len(routes) * len(value) + extra > MAX_BYTES and not is_replaying:
        raise CommandError(TOO_LARGE)
    if (copies := len(routes) - 1) and not is_replaying:
        size = copies * len(value)
        if size > SMALL_BYTES and not call.has_room_for(size, len(document.node)):
            raise CommandError(NO_ROOM)
        budget = PathBudget(len(document.node), factor=2, error=TOO_MANY_COPIES)
        budget.reach(document.node, (), document.node)
        budget.spend(copies * work, COPYING * size)


def outermost(routes: Sequence[Route]) -> list[Route]:
    """Drop repeated routes, and those that lead through another."""
    if len(routes) < 2:
        return list(routes)
    unique, is_covered = dict.fromkeys(routes), dict[Route, bool]()

    def is_inner(route: Route) -> bool:
        if not route:
            return False
        if (answer := is_covered.get(parent := route[:-1])) is None:
            answer = is_covered[parent] = parent in unique or is_inner(parent)
        return answer

    if len(set(map(len, unique))) == 1:
        return list(unique)
    return [route for route in unique if not is_inner(route)]
