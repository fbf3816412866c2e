"""Looks into a node's memory without changing it."""

from __future__ import annotations

from itertools import chain, repeat

from shoal.cluster.slots import home_slot, key_slot
from shoal.node.dataset.database import Database
from shoal.node.dataset.types.lists import ListValue
from shoal.node.server.commands.cluster_mode.cluster import cluster_info_text
from tests.sim.nodes.node import Node

Append = tuple[bytes, bytes]
"""A key, and the unique value that one operation appended to it."""
WHOLE_PREFIX, HOME_SLOT = b"{}", home_slot(1)
"""The keys of database 1 begin with an empty tag, so they have no slot in common."""
QUEUE_SUFFIX = b"jobs"
"""Queues are lists too, but they shrink."""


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


def owns(node: Node, slot: int) -> bool:
    return node.view.slot_owner[slot] is node.view.myself


def is_in_sync(replica: Node, primary: Node) -> bool:
    ours, theirs = replica.server.replication.history, primary.server.replication.history
    return primary.is_alive and (ours.replid, ours.offset) == (theirs.replid, theirs.offset)


def info_of(node: Node) -> dict[str, str]:
    """The fields of CLUSTER INFO."""
    lines = cluster_info_text(node.server, node.cluster).decode().splitlines()
    return dict(line.split(":", 1) for line in lines)
