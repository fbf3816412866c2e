"""Warnings about saved files that Redis or Valkey could not load.

Users must be able to return to those servers with their files. If Redis 7.0, the oldest supported version,
would reject a file, the node logs that when it saves the file, well before anyone tries to move.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_writer import has_expiring_fields, needs_redis_8_8
from shoal.node.server.config.config import DIRECTIVES
from shoal.node.server.config.config_file import LOAD_COMMANDS
from shoal.node.server.config.directive_types import Directive


def newer_names() -> set[str]:
    """The names that came with Valkey, or with a version of Redis after 7.0."""
    return {name for directive in DIRECTIVES.values() for name in directive.newer_names}


def own_names() -> set[str]:
    """The names that no other server has."""
    return {LOAD_COMMANDS, *(name for name, directive in DIRECTIVES.items() if directive.origin == "shoal")}


def best_known_name(directive: Directive[object]) -> str:
    """Return the name or alias that Redis 7.0 knows, or else the directive's own name."""
    return next((name for name in directive.names if name not in directive.newer_names), directive.name)


def hints(names: Iterable[str]) -> list[str]:
    """Return log messages about those of `names` that other servers reject."""
    found = set(names)
    kinds = (("Redis 7.0 does", found & newer_names()), ("Redis and Valkey do", found & own_names()))
    return [
        f"directives that {servers} not know: {', '.join(sorted(unknown))}"
        for servers, unknown in kinds
        if unknown
    ]


def data_hint(keyspace: Keyspace, *, as_rdb: bool = True) -> str | None:
    """Return a log message if some servers could not load a file with this dataset.

    The file is a snapshot, or without `as_rdb` an AOF of commands.
    """
    if needs_redis_8_8(keyspace):
        return "The file will have values of Redis 8.8: older versions of Redis and Valkey cannot load it."
    if not has_expiring_fields(keyspace):
        return None
    if not as_rdb:
        servers = "Redis before 7.4 and Valkey before 9.0"
        advice = ""
    elif keyspace.saves_for_valkey:
        servers = "Valkey before 9.0 and any Redis"
        advice = " For Redis 7.4 and later, set rdb-field-expiry-format to redis."
    else:
        servers = "Redis before 7.4 and any Valkey"
        advice = " For Valkey 9, set rdb-field-expiry-format to valkey."
    return f"The file will have hash fields with a TTL: {servers} cannot load it.{advice}"
