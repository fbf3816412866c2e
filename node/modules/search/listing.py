"""Lists what search has defined, for backups, imports and snapshots.

The tools ask every node. One that has no definitions answers without importing the indexing code and numpy.
"""

from __future__ import annotations

from shoal.plugin import Call, Reply

_CATALOG = "ft_index0"
_DICTIONARIES = "scdtype00"
_DROPPED_NAMES = "shoal-ftx"


def ft_definitions(call: Call) -> Reply:
    """Return the commands that recreate the indexes, synonyms and aliases of the selected database."""
    if not _has_data(call, _CATALOG):
        return []
    from shoal.node.modules.search.schema.catalog import Catalog

    catalog = call.module_data(Catalog)
    for entry in catalog.entries.values():
        call.require_prefixes(entry.definition.prefixes)
    return [list(command) for command in catalog.commands()]


def ft_dictlist(call: Call) -> Reply:
    """Return the names of the dictionaries, in order."""
    if not _has_data(call, _DICTIONARIES):
        return []
    from shoal.node.modules.search.spelling.dictionaries import Dictionaries

    return sorted(call.module_data(Dictionaries).by_name)


def ft_databases(call: Call) -> Reply:
    """Return the numbers of the databases that have indexes or dictionaries of their own.

    The names of dropped indexes, which a database may keep (`schema/dropped_names.py`), do not count.
    """
    return [
        database.index
        for database in call.keyspace.databases_with_definitions()
        if not all(data.is_empty() or data.type_name == _DROPPED_NAMES for data in database.own_data())
    ]


def _has_data(call: Call, type_name: str) -> bool:
    return any(data.type_name == type_name for data in call.keyspace.all_module_data())
