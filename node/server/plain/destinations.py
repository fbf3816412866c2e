"""Says of each command whether the entry runs it, refuses it, or sends it to one shard or to all."""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.server.plain import merges
from shoal.node.server.plain.merges import Merge
from shoal.node.server.state.command_entry import CommandEntry

_NO_CLUSTER = "ERR This instance has cluster support disabled"
_NEEDS_THE_CLUSTER = frozenset({"CLUSTER", "ASKING", "READONLY", "READWRITE"})
_OF_ONE_NODE = frozenset(
    {"PSYNC", "SYNC", "REPLCONF", "REPLICAOF", "SLAVEOF", "FAILOVER", "SENTINEL", "SHUTDOWN", "MONITOR"}
    | {"SCRIPT|DEBUG"}
)
_OF_THE_ENTRY = frozenset(
    {"AUTH", "HELLO", "QUIT", "RESET", "SELECT", "PING", "ECHO", "TIME", "MULTI", "DISCARD", "UNWATCH"}
    | {"ACL", "CLIENT", "COMMAND"}
)
ALSO_IN_TRANSACTIONS = frozenset({"PING", "ECHO", "TIME", "UNWATCH"})
"""Any node can run these. The entry's other commands would change or describe a link."""

FOR_THE_DATABASE: dict[str, Merge] = {
    "DBSIZE": merges.total,
    "KEYS": merges.union,
    "RANDOMKEY": merges.first,
    "FLUSHDB": merges.first,
    "SCRIPT|LOAD": merges.first,
    "SCRIPT|EXISTS": merges.least_of_each,
    "SCRIPT|KILL": merges.best,
    "FUNCTION|KILL": merges.best,
}
"""They go to each shard that has keys of the client's database."""

FUNCTION_WRITES = frozenset({"FUNCTION|LOAD", "FUNCTION|DELETE", "FUNCTION|FLUSH", "FUNCTION|RESTORE"})
FOR_ALL_SHARDS = FUNCTION_WRITES | {
    *("SCRIPT|FLUSH", "SAVE", "BGSAVE", "BGREWRITEAOF", "CLIENT|PAUSE", "CLIENT|UNPAUSE"),
    *("CONFIG|SET", "CONFIG|RESETSTAT", "CONFIG|REWRITE", "FT.CONFIG"),
}

_QUICK_GROUPS = frozenset({"generic", "scripting", "pubsub"})
_QUICK = frozenset({"INFO", "CONFIG|GET", "FLUSHDB", "DBSIZE"})


def _is_among(entry: CommandEntry, names: frozenset[str]) -> bool:
    return entry.spec.name in names or entry.spec.name.partition("|")[0] in names


def refusal_of(entry: CommandEntry) -> str | None:
    if _is_among(entry, _NEEDS_THE_CLUSTER):
        return _NO_CLUSTER
    if _is_among(entry, _OF_ONE_NODE) or (entry.spec.internal and entry.spec.permission_of):
        return f"ERR '{entry.spec.full_name}' is not available on the plain port. Use the node's usual port."
    return None


def runs_on_entry(entry: CommandEntry) -> bool:
    """For a command that is neither refused nor for all shards."""
    return _is_among(entry, _OF_THE_ENTRY)


def needs_own_link(entry: CommandEntry) -> bool:
    """Whether it may wait for long, or must not wait behind others. Blocking commands are not judged here."""
    name = entry.spec.name
    if name == "MIGRATE" or name in FUNCTION_WRITES or entry.spec.flags & Flag.ALLOW_BUSY:
        return True
    return not (entry.names_keys or entry.spec.group in _QUICK_GROUPS or name in _QUICK)


def is_simple(entry: CommandEntry) -> bool:
    """Whether it is always sent as it is, to the owner of its keys. The compiled loop forwards only those."""
    is_ordinary = entry.is_direct and not entry.spec.flags & (Flag.BLOCKING | Flag.ASKING)
    return is_ordinary and entry.names_keys and refusal_of(entry) is None
