"""Temporarily moves a key's slot to another node, by resharding or by failover."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from functools import partial

from shoal.cluster.slots import key_slot
from tests.processes.nodes import HOST, Node, lists_nodes, wait_until

EVERY_NODE_KEYS = [f"key:{number}" for number in range(300)]
"""Enough keys that each of three primaries owns many."""


def owner(primaries: list[Node], key: str) -> Node:
    """The owner of the key's slot, according to the first primary."""
    slot = key_slot(key.encode())
    for first, last, (_, port, *_), *_ in primaries[0].ask("CLUSTER", "SLOTS"):
        if first <= slot <= last:
            return next(node for node in primaries if node.port == port)
    raise AssertionError(f"nobody owns slot {slot}")


def other_than(node: Node, primaries: list[Node]) -> Node:
    return next(primary for primary in primaries if primary is not node)


@contextlib.contextmanager
def elsewhere(key: str, primaries: list[Node]) -> Iterator[None]:
    """Move the key's slot to another primary for the duration of the block."""
    source = owner(primaries, key)
    target = other_than(source, primaries)
    move(key, source, target, primaries)
    try:
        yield
    finally:
        move(key, target, source, primaries)


@contextlib.contextmanager
def halfway(key: str, primaries: list[Node]) -> Iterator[None]:
    """Keep the key's slot open during the block, with its keys already on the target."""
    source = owner(primaries, key)
    target = other_than(source, primaries)
    open_slot(key, source, target)
    send_keys(key, source, target)
    try:
        yield
    finally:
        assign(key, target, primaries)
        move(key, target, source, primaries)


@contextlib.contextmanager
def failed_over(key: str, cluster: list[Node]) -> Iterator[None]:
    """Promote the replica of the key's primary for the duration of the block."""
    primaries = cluster[: len(cluster) // 2]
    source = owner(primaries, key)
    replica = cluster[len(primaries) + primaries.index(source)]
    take_over(key, replica, source, cluster)
    try:
        yield
    finally:
        take_over(key, source, replica, cluster)


def take_over(key: str, replica: Node, old: Node, cluster: list[Node]) -> None:
    """Promote a replica, and wait until all nodes agree and the old primary replicates from it.

    Uses TAKEOVER, because a node does not vote twice for the same primary within two node timeouts.
    """
    offset = int(old.info("replication")["master_repl_offset"])
    wait_until(lambda: int(replica.info("replication")["master_repl_offset"]) >= offset, "it has caught up")
    replica.ask("CLUSTER", "FAILOVER", "TAKEOVER")
    for node in cluster:
        wait_until(
            partial(_agrees, node, key, replica, cluster), f"node {node.port} knows of the new primary"
        )
    wait_until(lambda: old.info("replication").get("master_link_status") == "up", "the old primary follows")
    for node in cluster:
        wait_until(partial(lists_nodes, node, len(cluster)), f"node {node.port} lists every node")


def move(key: str, source: Node, target: Node, primaries: list[Node]) -> None:
    open_slot(key, source, target)
    send_keys(key, source, target)
    assign(key, target, primaries)


def open_slot(key: str, source: Node, target: Node) -> None:
    slot = key_slot(key.encode())
    target.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", source.ask("CLUSTER", "MYID"))
    source.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", target.ask("CLUSTER", "MYID"))


def send_keys(key: str, source: Node, target: Node) -> None:
    keys = source.ask("CLUSTER", "GETKEYSINSLOT", key_slot(key.encode()), 1000)
    if keys:
        source.ask("MIGRATE", HOST, target.port, "", 0, 10_000, "KEYS", *keys)


def assign(key: str, target: Node, primaries: list[Node]) -> None:
    """Assign the slot on the new owner first, then on the others, and wait until all agree."""
    slot = key_slot(key.encode())
    target_id = target.ask("CLUSTER", "MYID")
    for node in sorted(primaries, key=lambda node: node is not target):
        node.ask("CLUSTER", "SETSLOT", slot, "NODE", target_id)
    for node in primaries:
        wait_until(partial(_agrees, node, key, target, primaries), f"node {node.port} knows of the new owner")


def _agrees(node: Node, key: str, target: Node, primaries: list[Node]) -> bool:
    rest = [primary for primary in primaries if primary is not node]
    return owner([node, *rest], key) is target
