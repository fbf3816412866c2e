"""Reads the users, functions and directives of running nodes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from shoal.cli.console.output import text_of
from shoal.cli.errors import ConnectionLostError, ReplyError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client
from shoal.cli.network.replies import Reply
from shoal.cli.settings.directives import Directives
from shoal.cli.settings.users import Catalog, User
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import parse_info_reply

_QUESTIONS = {
    "users": ("ACL", "LIST"),
    "functions": ("FUNCTION", "LIST", "WITHCODE"),
    "directives": ("CONFIG", "GET", "*"),
}
_MAX_CATEGORIES = 64


@dataclass(frozen=True, slots=True)
class Settings:
    """A node's users, functions and directives. None means that the node refuses to tell."""

    address: Address
    users: Mapping[bytes, User] | None = field(default=None, repr=False)
    functions: Mapping[bytes, bytes] | None = None
    """The code of each library that has functions."""
    directives: Directives | None = field(default=None, repr=False)
    refusals: Mapping[str, str] = field(default_factory=dict)
    """Why it does not tell, by the name of the field."""
    stemmer: str | None = None
    """The version of PyStemmer or snowballstemmer."""
    has_indexes: bool = False
    has_config_file: bool = False
    broken_libraries: Sequence[bytes] = ()
    """The names of the libraries that have failed to load. No node would take them."""

    def value(self, directive: str) -> bytes:
        return (self.directives or {}).get(directive, b"")


@dataclass(frozen=True, slots=True)
class _Library:
    """One entry of FUNCTION LIST WITHCODE."""

    name: bytes
    code: bytes
    has_functions: bool


async def read_settings(link: Client) -> Settings:
    *replies, info, server, clients = await link.call_many(
        [*_QUESTIONS.values(), ("INFO", "search"), ("INFO", "server"), ("INFO", "clients")]
    )
    search = parse_info_reply(info)
    users, functions, directives = (each if isinstance(each, list) else None for each in replies)
    libraries = _libraries(functions)
    return Settings(
        link.address,
        None if users is None else {user.name: user for user in map(User.parse, _strings(users))},
        None if functions is None else {each.name: each.code for each in libraries if each.has_functions},
        None if directives is None else _configured_directives(directives, clients),
        {
            subject: f"{link.address} refuses {' '.join(command[:2])} ({reason_of(reply)})"
            for (subject, command), reply in zip(_QUESTIONS.items(), replies, strict=True)
            if not isinstance(reply, list)
        },
        search.get("search_stemmer_version"),
        search.get("search_number_of_indexes", "0") != "0",
        bool(parse_info_reply(server).get("config_file")),
        [each.name for each in libraries if not each.has_functions],
    )


def _configured_directives(values: Sequence[Reply], clients_info: Reply) -> Directives:
    """Parse the reply to CONFIG GET. A `maxclients` that the node has lowered by itself is no setting."""
    directives = {text_of(name): value for name, value in _pairs(values).items()}
    if configured := parse_info_reply(clients_info).get("maxclients_configured"):
        directives["maxclients"] = configured.encode()
    return directives


async def read_libraries(link: Client, *selection: str | bytes) -> dict[bytes, bytes]:
    """The code of each function library. Raises ReplyError."""
    reply = await link.call(*_QUESTIONS["functions"], *selection)
    return {each.name: each.code for each in _libraries(reply)}


async def read_all(links: Mapping[str, Client]) -> dict[str, Settings]:
    """Read each node's settings, by node ID. A node that has just gone down tells nothing."""

    async def read(link: Client) -> Settings:
        try:
            return await read_settings(link)
        except ConnectionLostError as failure:
            return Settings(link.address, refusals=dict.fromkeys(_QUESTIONS, str(failure)))

    return dict(zip(links, await for_each(list(links.values()), read), strict=True))


async def read_catalog(links: Iterable[Client], nodes: Iterable[Settings]) -> Catalog:
    """Read the ACL categories needed to compare users, or none if their command rules are identical.

    Otherwise the categories of the node with the fewest commands, which is the oldest version.
    """
    spellings = {(user.name, user.command_rules) for node in nodes for user in (node.users or {}).values()}
    if len(spellings) == len(dict(spellings)):
        return {}
    catalogs = filter(None, await for_each(list(links), _read_categories))
    return min(catalogs, key=lambda each: len(each[b"all"]), default={})


async def _read_categories(link: Client) -> Catalog:
    with suppress(ConnectionLostError, ReplyError):
        names = _strings(await link.call("ACL", "CAT"))[:_MAX_CATEGORIES]
        replies = await link.call_many([("ACL", "CAT", name) for name in names])
        lists = [[command.lower() for command in _strings(each)] for each in replies]
        commands = frozenset(command for each in lists for command in each)
        commands -= {command.partition(b"|")[0] for command in commands if b"|" in command}
        if commands:
            return {b"all": commands, **dict(zip(names, map(commands.intersection, lists), strict=True))}
    return {}


def reason_of(reply: Reply) -> str:
    """The error, without the arguments that the error about an unknown command quotes."""
    return str(reply).partition(", with args")[0] if isinstance(reply, ReplyError) else "unexpected answer"


def _strings(reply: Reply) -> list[bytes]:
    return [each for each in reply if isinstance(each, bytes)] if isinstance(reply, list) else []


def _pairs(items: Sequence[Reply]) -> dict[bytes, bytes]:
    pairs = zip(items[::2], items[1::2], strict=False)
    return {name: value for name, value in pairs if isinstance(name, bytes) and isinstance(value, bytes)}


def _libraries(reply: Reply) -> list[_Library]:
    """Parse the reply to FUNCTION LIST WITHCODE."""
    entries = reply if isinstance(reply, list) else []
    return [_library(entry) for entry in entries if isinstance(entry, list)]


def _library(entry: Sequence[Reply]) -> _Library:
    texts = _pairs(entry)
    fields = zip(entry[::2], entry[1::2], strict=False)
    has_functions = (b"functions", []) not in fields
    return _Library(texts.get(b"library_name", b""), texts.get(b"library_code", b""), has_functions)
