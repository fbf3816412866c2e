"""Copy search indexes, aliases, synonyms and dictionaries, for `shoal restore` and `shoal import`.

They belong to no key, so DUMP and MIGRATE leave them out. Copy them before the keys: an index with
SKIPINITIALSCAN sees only later writes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple, TypeAlias

from shoal.cli.console.output import Printer, text_of
from shoal.cli.console.wording import count
from shoal.cli.embedded.snapshots import OVERWRITING_COMMANDS
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.file_checks import KeylessSnapshot
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.network.replies import Reply
from shoal.cli.network.snapshot_download import receive_snapshot
from shoal.cli.snapshot_server import open_snapshot_server
from shoal.cli.topology.discovery import Cluster, expect_list, read_info
from shoal.cli.transfer.retries import raise_outage
from shoal.cli.transfer.router import Router

_CREATE = b"FT.CREATE"
_ALIAS = b"FT.ALIASADD"
_SYNONYMS = b"FT.SYNUPDATE"
_DICTIONARY = b"FT.DICTADD"
_TITLES = {_CREATE: "", _ALIAS: "the alias ", _SYNONYMS: "the synonyms of ", _DICTIONARY: "the dictionary "}
_NAMED = 10
_WORDS_AT_ONCE = 1000


class Name(NamedTuple):
    command: bytes
    name: bytes
    group: bytes = b""
    database: int = 0
    """The number of the database on the target."""

    def __str__(self) -> str:
        where = f" in database {self.database}" if self.database else ""
        return _TITLES[self.command] + text_of(self.name) + where

    @property
    def description(self) -> str:
        """The definition's kind and name, without an article."""
        if self.command == _SYNONYMS:
            return f"synonym group {text_of(self.group)} of {text_of(self.name)}"
        return f"{'search index' if self.command == _CREATE else 'index alias'} {text_of(self.name)}"


Definitions: TypeAlias = dict[Name, list[bytes]]
"""The further arguments of each command. Indexes precede their aliases."""


async def read_definitions(link: Client) -> Definitions:
    """Read the definitions of search indexes, aliases and synonyms.

    Raises ReplyError unless the server is Shoal.
    """
    definitions = {}
    for words in expect_list(await link.call("FT._DEFINITIONS"), "reading the search indexes"):
        match words:
            case [bytes() as command, bytes() as name, *rest] if command in OVERWRITING_COMMANDS:
                definitions[Name(command, name)] = [word for word in rest if isinstance(word, bytes)]
            case [b"FT.SYNUPDATE", bytes() as name, bytes() as group, *rest]:
                definitions[Name(_SYNONYMS, name, group)] = [word for word in rest if isinstance(word, bytes)]
            case _:
                raise CliError(f"{link.address} answers FT._DEFINITIONS with something else: {words!r:.100}")
    return definitions


async def databases_with_definitions(link: Client) -> list[int]:
    """List the databases above 0 that have indexes or dictionaries of their own.

    The others show those of database 0.
    """
    (numbers,) = await link.call_many([("FT._DATABASES",)])
    return [each for each in numbers if isinstance(each, int)] if isinstance(numbers, list) else []


async def find_indexed_databases(side: Router) -> list[int]:
    """List database 0, and those that have indexes or dictionaries of their own on any primary."""
    found = await side.on_primaries(databases_with_definitions)
    return sorted({0}.union(*found.values()))


async def list_indexes(node: Client) -> list[Name]:
    """Name the indexes of the selected database. Raises ReplyError if the server may hide some."""
    (listed,) = await node.call_many([("FT._LIST",)])
    raise_outage(listed)
    if isinstance(listed, ReplyError) and listed.code == "NOPERM":
        info = await read_info(node, "search")
        if info.get("search_number_of_indexes") != "0":
            raise listed
    return _index_names(listed) if isinstance(listed, list) else []


async def read_comparable_definitions(link: Client, credentials: Credentials) -> Definitions:
    """Read the definitions of Shoal or Redis in a form that is the same on all servers. Raises CliError."""
    try:
        definitions = await read_definitions(link)
    except ReplyError as error:
        raise_outage(error)
        if not (listed := await list_indexes(link)):
            return {}
        async with _serve_definitions(link.address, credentials) as snapshot:
            definitions = await read_definitions(snapshot)
        if unreadable := set(listed) - definitions.keys():
            raise CliError(f"Shoal cannot read the format of {_listed(unreadable)}") from None
    return {
        name: sorted(words) if name.command == _SYNONYMS else words for name, words in definitions.items()
    }


def _in_database(definitions: Definitions, database: int) -> Definitions:
    return {name._replace(database=database): words for name, words in definitions.items()}


class IndexCopier:
    """Copies definitions into the cluster, and records what it could not copy.

    The methods read the source's selected database, and select `database` in the cluster.
    """

    def __init__(
        self, cluster: Cluster, printer: Printer, *, replace: bool, dry_run: bool = False, force: bool = False
    ) -> None:
        self._cluster = cluster
        self._printer = printer
        self._replace = replace
        self._dry_run = dry_run
        self._force = force
        self._seen: Definitions = {}
        self._copied_words: dict[Name, set[bytes]] = {}
        self._conflicts: set[Name] = set()
        self._failures: dict[Name, str] = {}
        self._has_missed_some = False

    async def copy(self, definitions: Definitions, database: int = 0) -> None:
        """Copy the indexes, aliases and synonyms that an earlier call has not copied."""
        definitions = _in_database(definitions, database)
        definitions = {name: words for name, words in definitions.items() if self._seen.get(name) != words}
        if not definitions:
            return
        self._seen |= definitions
        if (target := await self._target(database, definitions)) is None:
            return
        synonyms = {name: definitions.pop(name) for name in list(definitions) if name.command == _SYNONYMS}
        await self._copy_indexes(definitions, target, database)
        if not self._dry_run:
            await self._copy_synonyms(synonyms, target)

    async def _target(self, database: int, names: Iterable[Name]) -> Client | None:
        """Return the connection on which to create a database's definitions.

        In database 0, any primary passes them on to the others. If there is no such connection, this records
        `names` as failed and returns None.
        """
        cluster = self._cluster
        if database and not await cluster.has_database(database):
            self._failures |= dict.fromkeys(names, f"{cluster.seed} lacks database {database}")
            return None
        await cluster.select(database)
        if not database:
            return cluster.connection(cluster.view.primaries[0].id)
        target = cluster.key_connection(cluster.key_owners()[0][0])
        try:
            await target.call("FT._DATABASES")
            if not self._dry_run:
                await target.call("FT._SEPARATE")
        except ReplyError as error:
            self._failures |= dict.fromkeys(names, f"only Shoal has them in a database above 0: {error}")
            return None
        return target

    async def _copy_synonyms(self, synonyms: Definitions, target: Client) -> None:
        """Add synonym groups to the target's indexes, except those that conflicted or failed."""
        for name, words in synonyms.items():
            index = name._replace(command=_CREATE, group=b"")
            if index not in self._conflicts and index not in self._failures:
                try:
                    await target.call("FT.SYNUPDATE", name.name, name.group, *words)
                except ReplyError as error:
                    self._failures[name._replace(group=b"")] = str(error)

    async def _copy_indexes(self, definitions: Definitions, target: Client, database: int) -> None:
        """Create the missing indexes and aliases. One that differs is a conflict, unless it is replaced."""
        try:
            has_some = not database or database in await databases_with_definitions(target)
            present = _in_database(await read_definitions(target), database) if has_some else {}
        except ReplyError as error:
            if len(self._cluster.view.primaries) == 1 and not database:
                await self._copy_to_redis(definitions, target)
            else:
                self._failures |= dict.fromkeys(definitions, str(error))
            return
        shards = [present] if database else [present, *await self._read_other_shards()]
        for name, words in definitions.items():
            differs = any(shard.get(name, words) != words for shard in shards)
            if name in present and not differs:
                continue
            if differs and (self._dry_run or not self._replace):
                self._conflicts.add(name)
            elif not self._dry_run:
                try:
                    await target.call(OVERWRITING_COMMANDS[name.command], name.name, *words)
                except ReplyError as error:
                    self._failures[name] = str(error)

    async def _read_other_shards(self) -> list[Definitions]:
        """Read the definitions of all primaries but the first.

        The first primary may still lack an index, because it was slow, down or flushed.
        """
        shards = []
        for node in self._cluster.view.primaries[1:]:
            if node.entry.slot_bits:  # one without slots keeps its indexes for a while after a flush
                with suppress(ReplyError):  # another kind of server, which gets no definitions
                    shards.append(await read_definitions(self._cluster.connection(node.id)))
        return shards

    async def _copy_to_redis(self, definitions: Definitions, target: Client) -> None:
        """Create the missing indexes and aliases on a server other than Shoal.

        No index is overwritten, because FT.DROPINDEX deletes the keys of a temporary one.
        """
        try:
            listed = _index_names(expect_list(await target.call("FT._LIST"), "listing the search indexes"))
        except ReplyError as error:
            self._failures |= dict.fromkeys(definitions, str(error))
            return
        present: Definitions = {}
        if definitions.keys() & listed:
            with suppress(CliError):
                async with _serve_definitions(target.address, self._cluster.credentials) as link:
                    present = await read_definitions(link)
        for name, words in definitions.items():
            if present.get(name) == words:
                continue
            if name in listed or name in present:
                self._failures[name] = f"{target.address} has one of that name; delete it, and run this again"
            elif not self._dry_run:
                (reply,) = await target.call_many([(name.command, name.name, *words)])
                if isinstance(reply, ReplyError):
                    self._failures[name] = str(reply)

    async def copy_from_server(self, source: Client, credentials: Credentials, database: int = 0) -> None:
        """Copy all definitions and dictionaries from the source of an import, Shoal or Redis."""
        try:
            definitions = await read_definitions(source)
        except ReplyError as error:
            raise_outage(error)
            await self._copy_from_redis(source, credentials, database)
            return
        await self.copy(definitions, database)
        await self.copy_dictionaries(source, database)

    async def copy_dictionaries(self, source: Client, database: int = 0) -> None:
        """Merge the source's spelling dictionaries into the cluster's.

        Only Shoal can list its dictionaries. Those of Redis come with its indexes, from a snapshot.
        """
        (names,) = await source.call_many([("FT._DICTLIST",)])
        if not isinstance(names, list) or self._dry_run:
            return
        wanted = [Name(_DICTIONARY, name, database=database) for name in names if isinstance(name, bytes)]
        if not wanted or (target := await self._target(database, wanted)) is None:
            return
        for name in wanted:
            try:
                listed = expect_list(await source.call("FT.DICTDUMP", name.name), "reading a dictionary")
                # The empty word creates a dictionary without words.
                words = {b"", *(word for word in listed if isinstance(word, bytes))}
                new = sorted(words - self._copied_words.setdefault(name, set()))
                for start in range(0, len(new), _WORDS_AT_ONCE):
                    await target.call(_DICTIONARY, name.name, *new[start : start + _WORDS_AT_ONCE])
                self._copied_words[name] |= words
            except ReplyError as error:
                self._failures[name] = str(error)

    async def _copy_from_redis(self, source: Client, credentials: Credentials, database: int) -> None:
        """Copy a Redis server's definitions from its snapshot. FT.INFO omits aliases and options."""
        try:
            listed = await list_indexes(source)
        except ReplyError as error:
            raise_outage(error)
            text = f"Any search indexes of {source.address} are left out: {error}."
            self.note_missed(f"{text} Allow FT._LIST, or accept this with --force.")
            return
        if not listed:
            return
        self._printer.step(f"Reading the search indexes from a snapshot of {source.address}")
        reason = "Shoal cannot read this server's format; create them with FT.CREATE"
        async with AsyncExitStack() as stack:
            try:
                link = await stack.enter_async_context(_serve_definitions(source.address, credentials))
                definitions = await read_definitions(link)
            except CliError as problem:
                definitions = {}
                reason = str(problem)
            if not definitions:
                self._failures |= dict.fromkeys(listed, reason)
                return
            await self.copy(definitions, database)
            await self.copy_dictionaries(link, database)

    def note_missed(self, text: str) -> None:
        """Report a source whose indexes cannot even be listed."""
        self._has_missed_some = True
        self._printer.loss(text, is_accepted=self._force)

    @property
    def has_failed(self) -> bool:
        return bool(self._failures or (self._conflicts and not self._replace))

    def report(self) -> str:
        """Print the problems. Returns the words that follow the number of keys in the last line."""
        differ = f"There are other definitions of search indexes: {_listed(self._conflicts)}"
        if self._conflicts and self._replace:  # only a dry run looks for them
            self._printer.warning(f"{differ}. They would be overwritten.")
        elif self._conflicts:
            kept = "would be kept" if self._dry_run else "were kept"
            self._printer.error(f"{differ}. They {kept}; run again with --replace to overwrite them")
        if self._failures:
            reason = next(iter(self._failures.values()))
            self._printer.error(f"Search indexes are left out: {_listed(set(self._failures))} ({reason})")
        if self.has_failed or self._has_missed_some:
            return ", but not all search indexes"
        indexes = sum(name.command == _CREATE for name in self._seen)
        return f" and {count(indexes, 'search index')}" if indexes else ""


def _index_names(listed: list[Reply]) -> list[Name]:
    return [Name(_CREATE, name if isinstance(name, bytes) else str(name).encode()) for name in listed]


def _listed(names: set[Name]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return ", ".join(sorted(map(str, names))[:_NAMED]) + more


@asynccontextmanager
async def _serve_definitions(source: Address, credentials: Credentials) -> AsyncIterator[Client]:
    """Download the start of a snapshot, and yield a link to a temporary server with its definitions.

    The definitions precede the keys, so the download ends early.
    """
    start = KeylessSnapshot()
    async with connected(source, credentials) as link, aclosing(receive_snapshot(link)) as chunks:
        async for chunk in chunks:
            if start.feed(chunk):
                break
    with TemporaryDirectory(prefix="shoal-") as folder:
        path = Path(folder, "start.rdb")
        start.write(path)
        async with open_snapshot_server() as server:
            await server.load(path)
            yield server.link
