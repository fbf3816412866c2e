"""The definitions and aliases. They are saved, replicated and, unlike the indexes, data.

A whole database has a catalog of its own (`has_own_data`), also after it is loaded into a standalone server.
All others share that of database 0. An index is built by a background scan of the keys, and `index_progress`
is 1 once that has ended.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Self

from shoal.node.modules.search.aggregation.cursors import Cursors
from shoal.node.modules.search.extras import missing_extras
from shoal.node.modules.search.index.doomed import Drop
from shoal.node.modules.search.index.search_index import SearchIndex
from shoal.node.modules.search.index.synonyms import Synonyms
from shoal.node.modules.search.schema.definition import Definition
from shoal.node.modules.search.schema.newer_forms import read_definitions
from shoal.node.modules.search.schema.stored_form import (
    NEWER_VERSIONS,
    VERSION,
    load_definition,
    save_definition,
)
from shoal.node.modules.search.words import shown
from shoal.node.modules.vector_graph import Backlog
from shoal.plugin import Call, CommandError, Execute, Item, Items, Loading, ModuleData, data_type


class Entry:
    """Creates the `SearchIndex` of each database, and identifies it. It stays the same through FT.ALTER."""

    def __init__(self, definition: Definition, backlog: Backlog) -> None:
        self.definition = definition
        self._backlog = backlog
        self.synonyms = Synonyms()
        self.unused_since: tuple[int, int] | None = None
        """For TEMPORARY: a time after its last use, and the number of writes until then."""

    def __call__(self) -> SearchIndex:
        return SearchIndex(self.definition, self._backlog, self.synonyms)


@data_type("ft_index0", version=VERSION, also_loads=NEWER_VERSIONS)
class Catalog(ModuleData):
    """The index definitions and aliases of one database, with its cursors and unfinished drops."""

    skips_other_versions = True  # the keys in an older snapshot must still load
    is_built_in = is_per_database = True

    def __init__(self) -> None:
        self.entries: dict[bytes, Entry] = {}
        self.aliases: dict[bytes, bytes] = {}
        """The name of the index for each alias."""
        self.drops: list[Drop] = []
        """They are not saved. See `dropping.py`."""
        self.paused_searches = 0
        self.backlog = Backlog()
        """The vectors that HNSW graphs have yet to link. `extend_graphs` works on them."""
        self.cursors = Cursors()
        """They are not saved, and end with the dataset that they have read."""

    def add(self, definition: Definition) -> None:
        self.entries[definition.name] = Entry(definition, self.backlog)

    def find(self, call: Call, name: bytes) -> Entry | None:
        """Look up the index or alias that a command names. That counts as a use.

        Raises NOPERM unless the client may use all keys that the index can have. Every command gets its
        index here, so none answers from a part of an index, or changes the index of another user.
        """
        entry = self.entries.get(name) or self.entries.get(self.aliases.get(name))  # type: ignore[arg-type]
        if entry is not None:
            call.require_prefixes(entry.definition.prefixes)
            entry.unused_since = None
        return entry

    def aliases_of(self, name: bytes) -> list[bytes]:
        return [alias for alias, target in self.aliases.items() if target == name]

    def missing_extras(self) -> list[str]:
        return sorted({name for entry in self.entries.values() for name in missing_extras(entry.definition)})

    def drop(self, name: bytes) -> None:
        """Remove an index's definition, its aliases and its cursors."""
        del self.entries[name]
        for alias in self.aliases_of(name):
            del self.aliases[alias]
        self.cursors.drop_all(name)

    def flushed(self) -> bool:
        """Drop all indexes at a flush, and return whether there were any.

        Redis does so too, and test suites rely on that.
        """
        names = list(self.entries)
        for name in names:
            self.drop(name)
        return bool(names)

    def delays_move(self) -> bool:
        """Whether keys must not migrate yet. An unfinished FT.DROPINDEX DD would not move with them."""
        return bool(self.drops)

    def held_bytes(self) -> int:
        """Return the memory of the aggregations, cursors and synonyms, which `used_memory` includes."""
        return self.cursors.memory.size + sum([entry.synonyms.memory for entry in self.entries.values()])

    def indexes(self) -> Iterable[Entry | Drop]:
        """Return a factory for each key index that a database must maintain, including those of drops."""
        return [*self.entries.values(), *self.drops]

    def is_empty(self) -> bool:
        return not self.entries

    def commands(self) -> Iterator[tuple[bytes, ...]]:
        """Yield the commands that recreate the indexes, their synonyms and the aliases."""
        for entry in self.entries.values():
            yield b"FT.CREATE", *entry.definition.arguments()
            yield from entry.synonyms.commands(entry.definition.name)
        for alias, name in self.aliases.items():
            yield b"FT.ALIASADD", alias, name

    def save(self) -> Iterator[Item]:
        yield len(self.entries)
        for name, entry in self.entries.items():
            yield from save_definition(entry.definition, self.aliases_of(name), entry.synonyms)

    @classmethod
    def load(cls, items: Items) -> Loading[Self]:
        """Read a catalog from a snapshot: in Redis Stack's format, which `save` writes, or in Redis 8's."""
        catalog = cls()
        loaded = []
        if items.version == VERSION:
            for _ in range((yield from items.unsigned())):
                loaded.append((yield from load_definition(items)))  # noqa: PERF401
        else:
            loaded, catalog.left_out = read_definitions((yield from items.rest()), items.version)
        for definition, aliases, synonyms in loaded:
            catalog.add(definition)
            catalog.entries[definition.name].synonyms = synonyms
            catalog.aliases |= dict.fromkeys(aliases, definition.name)
        return catalog


def named_entry(call: Call, name: bytes, error: str = "Unknown Index name") -> Entry:
    """Look up an index or an alias. Redis's commands differ in how they spell the error."""
    if (entry := call.module_data(Catalog).find(call, name)) is None:
        raise CommandError(error, is_conflict=True)
    return entry


def entry_to_query(call: Call, name: bytes) -> Entry | None:
    """Look up an index or an alias: in the database's own catalog, and then in that of database 0.

    Any database can search its keys with a definition of database 0.
    """
    entry = call.module_data(Catalog).find(call, name) if call.has_own_data else None
    return entry or call.shared_data(Catalog).find(call, name)


def inherits_indexes(call: Call) -> bool:
    """Whether a client lists and drops the indexes of database 0, because its whole database has none."""
    is_whole = call.db.home_slot is not None
    return is_whole and not call.is_replaying and call.module_data(Catalog).is_empty()


def built_entry(call: Call, name: bytes) -> Entry:
    """Return the index that a query names, as `entry_to_query` does.

    Raises an error if there is none, or if it is a database's own and still lacks known documents.
    """
    if not call.has_own_data:
        entry = call.shared_data(Catalog).find(call, name)
    elif entry := entry_to_query(call, name):
        check_built(call, entry)
    if entry is None:
        raise CommandError(f"{shown(name)}: no such index")
    return entry


def is_spread(call: Call) -> bool:
    """Whether other shards have the same definitions, and some of the documents."""
    return call.is_clustered and not call.has_own_data


def propagate_if_own(call: Call, *command: bytes) -> None:
    """Propagate a command explicitly if the database has its own definitions.

    Otherwise it is propagated as it was typed, or in a cluster as FT._SYNC (`cluster/versions.py`).
    """
    if call.has_own_data:
        call.propagate_data(*command)


def check_shared(call: Call) -> None:
    """Refuse a command in a database that has its own definitions."""
    if call.has_own_data:
        raise CommandError("ERR This command is only for the definitions of database 0")


def lacks_known_documents(call: Call, entry: Entry) -> bool:
    """Whether a database's own index is being built, although clients may have seen it complete.

    That follows a failover or a move soon after FT.CREATE. With `is_first_build`, a client of this node has
    started the scan, and expects partial results. For a spread index, see `check_caught_up`.
    """
    db = call.db
    return call.has_own_data and db.index_progress(entry) < 1 and not db.index_of(entry).is_first_build


def check_built(call: Call, entry: Entry) -> None:
    if lacks_known_documents(call, entry):
        raise CommandError(f"TRYAGAIN a shard is still building the index {shown(entry.definition.name)}")


def each_catalog(call: Call) -> Iterator[Catalog]:
    """Select each database that has a catalog in turn, and yield that. For timers."""
    for number in (0, *call.keyspace.own_data):
        call.db = call.keyspace.databases[number]
        yield call.module_data(Catalog)


def extend_graphs(call: Call, execute: Execute) -> bool:
    """The timer that links new vectors into HNSW graphs. Returns whether it should run again soon."""
    return any(_extend_graphs(call, catalog) for catalog in each_catalog(call))


def _extend_graphs(call: Call, catalog: Catalog) -> bool:
    """Run one step of a catalog's backlog, and update the memory count of each index that it has changed."""

    def recount(name: bytes) -> None:
        if entry := catalog.entries.get(name):  # a dropped index lives until it is freed
            for db in call.databases_with(entry):
                db.recount_index(entry)

    return catalog.backlog.step(call.clock_ns, recount)
