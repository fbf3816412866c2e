"""The filters of CLIENT LIST and CLIENT KILL since Valkey 8.1, for a node that emulates it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence

from shoal.node.commands.origins import opt_in
from shoal.node.commands.spec import Arg
from shoal.node.dataset.algorithms.numbers import parse_integer, require_integer
from shoal.node.resp.replies import CommandError, quoted
from shoal.node.server.acl.users import User
from shoal.node.server.clients.client_list import SYNTAX_ERROR, flags_of, parse_kill_filter
from shoal.node.server.state.session import Session

ClientTest = Callable[[int, Session], bool]
"""Takes a client, after the ID under which the caller knows it."""

_KNOWN_FLAGS = frozenset(b"AbBcdeEiIMNOPrRStTuUx")
_OF_REDIS = ("TYPE", "USER", "ADDR", "LADDR")
_OF_VALKEY = ("NAME", "FLAGS", "LIB-NAME", "LIB-VER", "DB", "CAPA", "IP")
_NEGATED = {f"NOT-{name}": name for name in ("ID", *_OF_REDIS, *_OF_VALKEY)}


def _declare(valkey: str, *names: str) -> tuple[Arg, ...]:
    """Declare optional filters that exist only while this version of Valkey or a later one is emulated."""
    return tuple(
        Arg(name.lower(), "integer", name, optional=True, multiple=True, origin=opt_in(valkey))
        if name == "NOT-ID"
        else Arg(name.lower(), "string", name, optional=True, origin=opt_in(valkey))
        for name in names
    )


KILL_FILTERS = _declare("9.0.0", "IDLE", *_OF_VALKEY, *_NEGATED)
LIST_FILTERS = (*_declare("8.1.0", "USER", "ADDR", "LADDR", "SKIPME", "MAXAGE"), *KILL_FILTERS)
"""The arguments that Valkey has added to each command."""


def parse_filters(
    arguments: Sequence[bytes], caller: Session, users: Mapping[bytes, User], *, skips_caller: bool
) -> ClientTest:
    """Return a test for the clients that match all filters. The last of each kind counts.

    `skips_caller` is the default of SKIPME.
    """
    tests = {"SKIPME": _parse_filter("SKIPME", b"yes" if skips_caller else b"no", caller, users)}
    words = deque(arguments)
    while words:
        keyword = words.popleft().upper().decode("latin-1")
        if not words:
            raise CommandError(SYNTAX_ERROR)
        name = _NEGATED.get(keyword, keyword)
        test = _take_ids(words) if name == "ID" else _parse_filter(name, words.popleft(), caller, users)
        tests[keyword] = test if name == keyword else _negate(test)
    return lambda number, client: all(test(number, client) for test in tests.values())


def _negate(test: ClientTest) -> ClientTest:
    return lambda number, client: not test(number, client)


def _take_ids(words: deque[bytes]) -> ClientTest:
    """Consume the leading integers of `words`, and return a test for these client IDs."""
    wanted = set()
    while words and (parsed := parse_integer(words[0])) is not None:
        if parsed < 1:
            raise CommandError("ERR client-id should be greater than 0")
        wanted.add(parsed)
        words.popleft()
    return lambda number, _: number in wanted


def _parse_filter(name: str, value: bytes, caller: Session, users: Mapping[bytes, User]) -> ClientTest:
    """Return the test for one filter and its value. Raises CommandError if either is invalid."""
    if name == "SKIPME":
        skips = parse_kill_filter((b"SKIPME", value), users).skip_me
        return lambda _, client: not (skips and client is caller)
    if name in (*_OF_REDIS, "MAXAGE"):
        wanted = parse_kill_filter((name.encode(), value, b"SKIPME", b"no"), users)
        return lambda number, client: wanted.matches(number, client, caller)
    if name == "IDLE":
        seconds = require_integer(value, "ERR idle is not an integer or out of range")
        if seconds < 1:
            raise CommandError("ERR idle should be greater than 0")
        return lambda _, client: caller.steady_ms - client.last_seen_ms >= seconds * 1000
    if name == "DB":
        index = require_integer(value, "ERR DB is not an integer or out of range")
        count = len(caller.keyspace.databases)
        if not 0 <= index < count:
            raise CommandError(f"ERR DB number should be between 0 and {count - 1}")
        return lambda _, client: client.db.index == index
    if name == "FLAGS":
        if not _KNOWN_FLAGS.issuperset(value):
            raise CommandError(b"ERR Unknown flags found in the provided filter: " + quoted(value))
        return lambda _, client: set(value) <= set(flags_of(client).encode())
    if name == "CAPA":
        if value.strip(b"r"):
            raise CommandError(b"ERR Unknown capa found in the provided filter: " + quoted(value))
        return lambda _, client: client.follows_redirects or not value
    if name not in _TEXTS:
        raise CommandError(SYNTAX_ERROR)
    return lambda _, client: _TEXTS[name](client) == value


_TEXTS: dict[str, Callable[[Session], bytes]] = {
    "NAME": lambda client: client.name,
    "LIB-NAME": lambda client: client.lib_name,
    "LIB-VER": lambda client: client.lib_version,
    "IP": lambda client: client.address.rpartition(":")[0].strip("[]").encode(),
}
