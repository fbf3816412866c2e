"""The commands that change the catalog of index definitions and aliases.

With `has_own_data`, the database has a catalog to itself. Otherwise it uses that of database 0. A whole
database always has one. Changes to such a catalog need `propagate_data`, which tells replicas whose they are.
These handlers change one node, and `cluster/spreading.py` wraps them. `is_first_build` lets queries use an
index while it scans the keys: a client of this node has started that scan, and expects partial results.
"""

from __future__ import annotations

from dataclasses import replace

from shoal.node.modules.search.documents import usual_path
from shoal.node.modules.search.schema import dropped_names, dropping
from shoal.node.modules.search.schema.catalog import (
    Catalog,
    Entry,
    check_built,
    entry_to_query,
    lacks_known_documents,
    named_entry,
    propagate_if_own,
)
from shoal.node.modules.search.schema.create_arguments import parse_definition, with_fields
from shoal.node.modules.search.schema.definition import Definition
from shoal.node.modules.search.words import Words, shown
from shoal.plugin import OK, Call, CommandError, Reply

MAX_INDEXES = 1024


def ft_create(call: Call, *arguments: bytes) -> Reply:
    """Create an index in this node's catalog, and propagate it in a form that any replica accepts."""
    catalog = call.module_data(Catalog)
    if call.db.index != 0 and not (call.is_replaying or call.has_own_data):
        raise CommandError("Cannot create index on db != 0")
    if arguments[0] in catalog.entries:
        raise CommandError("Index already exists", is_conflict=True)
    _check_room(call)
    typed = parse_definition(arguments, is_strict=not call.is_replaying)
    definition = with_usual_paths(call, typed, 0)
    check_may_define(call, definition)
    create_index(call, definition)
    if definition != typed or call.has_own_data:
        # The typed form will not do: a replay does not respell paths, and a database's own definitions
        # need their prefix.
        call.propagate_data(b"FT.CREATE", *definition.arguments())
    return OK


def ft_restore(call: Call, *arguments: bytes) -> Reply:
    """Run FT._RESTORE: create an index, or replace one and keep its aliases.

    Unlike FT.CREATE, it takes all that a snapshot may have, such as a field whose library is not installed.
    """
    definition = parse_definition(arguments)
    catalog = call.module_data(Catalog)
    check_may_define(call, definition)
    if definition.name not in catalog.entries:
        _check_room(call)
    create_index(call, definition)
    propagate_if_own(call, b"FT._RESTORE", *arguments)
    return OK


def ft_separate(call: Call) -> Reply:
    """Give the selected database a catalog of its own, for a restore into a standalone server.

    Replicas learn of it with the first definition.
    """
    if not call.db.index:
        raise CommandError("ERR This command needs a database above 0")
    if not call.db.has_own_data:
        call.db.add_own_data(Catalog())
    return OK


def with_usual_paths(call: Call, definition: Definition, kept: int) -> Definition:
    """Return the definition with `$kind` spelled as `$.kind`, in all fields after the first `kept`.

    Only a client's new fields change. In a stored definition, `$kind` has always named that member.
    """
    if call.is_replaying or not definition.is_json:
        return definition
    added = (replace(field, path=usual_path(field.path)) for field in definition.fields[kept:])
    return replace(definition, fields=(*definition.fields[:kept], *added))


def check_may_define(call: Call, definition: Definition) -> None:
    """Raise NOPERM unless the client may use the keys of a new index, and take its name."""
    call.require_prefixes(definition.prefixes)
    _check_may_take(call, definition.name)


def _check_may_take(call: Call, name: bytes) -> None:
    """Raise NOPERM if a name leads to an index that the client may not change.

    A new index hides an alias with its name, and a database's own names hide those of database 0.
    """
    entry_to_query(call, name)
    catalog = call.module_data(Catalog)
    if name in catalog.aliases:  # even if an index hides it
        catalog.find(call, catalog.aliases[name])


def _check_room(call: Call) -> None:
    """Raise an error unless the database may have another index."""
    if len(call.module_data(Catalog).entries) >= MAX_INDEXES and not call.is_replaying:
        raise CommandError(f"Maximum number of indexes ({MAX_INDEXES}) reached")


def create_index(call: Call, definition: Definition) -> None:
    """Add a definition to the catalog, in place of any with its name."""
    # `module_data_changed` then creates the index in the databases, and starts any scan of the keys.
    call.module_data(Catalog).add(definition)
    call.module_data_changed()
    if call.has_own_data:
        call.db.index_of(named_entry(call, definition.name)).is_first_build = not call.is_replaying


def ft_alter(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Run `FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD field ...` on this node."""
    entry = named_entry(call, name, "Unknown index name")
    words = Words(arguments)
    reads_keys = not words.skip(b"SKIPINITIALSCAN")
    if not words.skip(b"SCHEMA"):
        raise CommandError("ALTER must be followed by SCHEMA")
    if not words.skip(b"ADD"):
        raise CommandError("Unknown action passed to ALTER SCHEMA")
    if not words:
        raise CommandError("No fields provided")
    typed = with_fields(entry.definition, words, not call.is_replaying)
    kept = len(entry.definition.fields)
    definition = with_usual_paths(call, typed, kept)
    extend_index(call, entry, definition, reads_keys)
    if definition != typed or call.has_own_data:
        # The words up to ADD.
        head = arguments[: 2 if reads_keys else 3]
        added = (word for field in definition.fields[kept:] for word in field.arguments())
        call.propagate_data(b"FT.ALTER", name, *head, *added)
    return OK


def extend_index(call: Call, entry: Entry, definition: Definition, reads_keys: bool = True) -> None:
    """Give an index further fields. Queries on the others stay complete while the keys are read again."""
    entry.definition = definition
    # An index that refuses queries must go on doing so. Ask before `refill_index` restarts the scan.
    is_first_build = not (call.is_replaying or lacks_known_documents(call, entry))
    for db in call.databases_with(entry):
        db.index_of(entry).extend(definition)
        db.index_of(entry).is_first_build = is_first_build
    if reads_keys:
        call.refill_index(entry)
    call.module_data_changed()


def ft_dropindex(call: Call, name: bytes, *options: bytes) -> Reply:
    """Drop an index on this node. With DD, also delete its documents: at once, or in steps if it is large."""
    entry = named_entry(call, name)
    modes = modes_of(call, entry, options)
    if modes == [b"DD"]:
        # An index that is still catching up would leave some documents undeleted.
        check_built(call, entry)
    in_steps = modes == [b"DD"] and dropping.needs_steps(call, entry)
    # List the keys while the index exists. Delete them after the drop, so that it need not follow that.
    keys = list(call.db.index_of(entry).ids) if modes == [b"DD"] and not in_steps else []
    if in_steps:
        dropping.begin(call, entry, call.now_ms)
    drop_index(call, entry.definition)
    dropping.delete_documents(call, keys)
    return call.run_in_steps(dropping.until_deleted(call)) if in_steps else OK


def drop_index(call: Call, definition: Definition) -> None:
    """Remove an index from the catalog, and propagate that. A whole database remembers the dropped names."""
    catalog = call.module_data(Catalog)
    if call.has_own_data and call.db.home_slot is not None:
        dropped_names.remember(call, [*catalog.aliases_of(definition.name), definition.name])
    catalog.drop(definition.name)
    call.module_data_changed()
    keeps_documents = [b"_FORCEKEEPDOCS"] * (definition.idle_seconds is not None)  # for a Redis replica
    call.propagate_data(b"FT.DROPINDEX", definition.name, *keeps_documents)


def modes_of(call: Call, entry: Entry, options: tuple[bytes, ...]) -> list[bytes]:
    """Return the option of FT.DROPINDEX that applies, as a list of at most one.

    As in Redis, a temporary index takes its documents along, so DD is its default. That is not so in a
    replay, because the stream has those deletions itself.
    """
    modes = parse_drop_modes(options)
    return modes or [b"DD"] * (entry.definition.idle_seconds is not None and not call.is_replaying)


def parse_drop_modes(options: tuple[bytes, ...]) -> list[bytes]:
    """Check the options of FT.DROPINDEX, and return them in upper case."""
    modes = [option.upper() for option in options if option]  # redis-py sends an empty word for none
    if len(modes) > 1:
        raise CommandError("ERR wrong number of arguments for 'FT.DROPINDEX' command")
    if modes not in ([], [b"DD"], [b"_FORCEKEEPDOCS"]):
        raise CommandError(f"Unknown argument `{shown(options[-1])}`")
    return modes


def ft_aliasadd(call: Call, alias: bytes, name: bytes) -> Reply:
    """Add an alias that does not exist yet."""
    catalog = call.module_data(Catalog)
    if alias in catalog.aliases and name in catalog.entries:
        raise CommandError("Alias already exists", is_conflict=True)
    return ft_aliasupdate(call, alias, name)


def ft_aliasupdate(call: Call, alias: bytes, name: bytes) -> Reply:
    """Point an alias, new or not, at an index."""
    catalog = call.module_data(Catalog)
    if name not in catalog.entries:
        raise CommandError("Unknown index name (or name is an alias itself)", is_conflict=True)
    catalog.find(call, name)
    _check_may_take(call, alias)
    # Redis Stack accepts this. The alias applies once that index is dropped.
    if alias in catalog.entries and call.emulates_redis and not call.is_replaying:
        raise CommandError("Alias conflicts with an existing index name")
    catalog.aliases[alias] = name
    call.module_data_changed()
    propagate_if_own(call, b"FT.ALIASUPDATE", alias, name)
    return OK


def ft_aliasdel(call: Call, alias: bytes) -> Reply:
    """Delete an alias, which must exist."""
    catalog = call.module_data(Catalog)
    if alias not in catalog.aliases:
        raise CommandError("Alias does not exist", is_conflict=True)
    catalog.find(call, catalog.aliases[alias])
    del catalog.aliases[alias]
    call.module_data_changed()
    propagate_if_own(call, b"FT.ALIASDEL", alias)
    return OK


# --- the forms in which a Redis primary sends these commands ---------------------------------------


def ft_create_if_new(call: Call, *arguments: bytes) -> Reply:
    return OK if arguments[0] in call.module_data(Catalog).entries else ft_create(call, *arguments)


def ft_alter_if_new(call: Call, name: bytes, *arguments: bytes) -> Reply:
    """Run FT.ALTER, but ignore the error for a field that the index already has."""
    try:
        return ft_alter(call, name, *arguments)
    except CommandError as error:
        if not error.text.startswith(b"Duplicate field"):
            raise
    return OK


def ft_aliasadd_if_new(call: Call, alias: bytes, name: bytes) -> Reply:
    return OK if alias in call.module_data(Catalog).aliases else ft_aliasadd(call, alias, name)


def ft_aliasdel_if_present(call: Call, alias: bytes) -> Reply:
    return ft_aliasdel(call, alias) if alias in call.module_data(Catalog).aliases else OK
