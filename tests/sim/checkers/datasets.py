"""Looks into a node's memory without changing it."""

from __future__ import annotations

from collections.abc import Sized
from itertools import chain, repeat

from shoal.cli.migration.conflicts import PREFIX
from shoal.cluster.slots import home_slot, key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.snapshot import LARGE_VALUE_ELEMENTS
from shoal.node.dataset.types.lists import ListValue
from shoal.node.server.commands.cluster_mode.cluster import cluster_info_text
from tests.sim.nodes.node import Node

Append = tuple[bytes, bytes]
"""A key, and the unique value that one operation appended to it."""
WHOLE_PREFIX, HOME_SLOT = b"{}", home_slot(1)
"""The keys of database 1 begin with an empty tag, so they have no slot in common."""
QUEUE_SUFFIX = b"jobs"
"""Queues are lists too, but they shrink."""
Value = tuple[bytes, bytes]
"""An append, a marker with its string, or a large set with WHOLE or PARTIAL."""
MARKER = b"marker:"
"""In the names of the strings that a client overwrites and deletes around forced commands."""
LARGE_SUFFIX, LARGE_MEMBERS = b"large", LARGE_VALUE_ELEMENTS + 1
WHOLE, PARTIAL = b"whole", b"partial"


def database_of(node: Node, key: bytes = b"") -> Database:
    return node.server.keyspace.databases[key.startswith(WHOLE_PREFIX)]


def slot_of(key: bytes) -> int:
    return HOME_SLOT if key.startswith(WHOLE_PREFIX) else key_slot(key)


def appends_of(node: Node) -> set[Append]:
    appends: set[Append] = set()
    for key, value in chain(*(each.items() for each in node.server.keyspace.databases[:2])):
        if isinstance(value, ListValue) and not key.endswith(QUEUE_SUFFIX):
            appends.update(zip(repeat(key), value))
    return appends


def values_in(keyspace: Keyspace) -> set[Value]:
    """A value that `shoal fix` has set aside counts under its former name."""
    values: set[Value] = set()
    for name, value in chain(*(each.items() for each in keyspace.databases[:2])):
        key = name.split(b":", 3)[3] if name.startswith(PREFIX.encode()) else name
        if isinstance(value, ListValue) and not key.endswith(QUEUE_SUFFIX):
            values.update(zip(repeat(key), value))
        elif MARKER in key:
            values.add((key, bytes(value)))
        elif key.endswith(LARGE_SUFFIX):
            values.add((key, PARTIAL if is_partial(value) else WHOLE))
    return values


def is_partial(large: Sized | None) -> bool:
    return large is not None and len(large) < LARGE_MEMBERS


def foreign_slots(node: Node) -> list[int]:
    """The slots in which the node has keys, although it does not own them."""
    has_database = len(node.server.keyspace) > len(database_of(node))
    slots = (*database_of(node).occupied_slots(), *[HOME_SLOT] * has_database)
    return [slot for slot in dict.fromkeys(slots) if not owns(node, slot)]


def owns(node: Node, slot: int) -> bool:
    return node.view.slot_owner[slot] is node.view.myself


def is_in_sync(replica: Node, primary: Node) -> bool:
    ours, theirs = replica.server.replication.history, primary.server.replication.history
    return primary.is_alive and (ours.replid, ours.offset) == (theirs.replid, theirs.offset)


def info_of(node: Node) -> dict[str, str]:
    """The fields of CLUSTER INFO."""
    lines = cluster_info_text(node.server, node.cluster).decode().splitlines()
    return dict(line.split(":", 1) for line in lines)
