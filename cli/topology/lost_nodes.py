"""Nodes that have lost their disks: how the tool recognizes them, and what it advises. No I/O."""

from __future__ import annotations

from collections import Counter

from shoal.cli.topology.views import LiveNode, NodeEntry, Topology


def known_ids(node: LiveNode) -> set[str]:
    """Return the IDs of a node and of the peers that it has met."""
    return {entry.id for entry in node.view if "handshake" not in entry.flags}


def is_alone(node: LiveNode) -> bool:
    return len(known_ids(node)) == 1


def is_former_identity(entry: NodeEntry, node: LiveNode, view: Topology) -> bool:
    """Whether a member that is down was this node, before it lost its disk.

    The node then has that member's host name and port, or its peers have found it at that member's address.
    An address alone does not count between different host names, because containers swap addresses.
    """
    if entry.id == node.id or entry.hostname != node.entry.hostname:
        return False
    if entry.hostname and entry.port == node.entry.port:
        return True
    return any(replaced_nodes(member).get(entry.id) == node.id for member in view.nodes)


def replaced_nodes(viewer: LiveNode) -> dict[str, str]:
    """Map the ID of each member that has lost its address to that of the new node which answers there."""
    pairs = (pair.partition("=") for pair in viewer.cluster_info.get("cluster_replaced_nodes", "").split(","))
    return {old: new for old, _, new in pairs if new}


def primary_for_replacement(view: Topology, lost_id: str) -> str | None:
    """Return a lost replica's primary. For a lost primary, return the one with the fewest replicas.

    Replicas that are down count too, because they return to their shards, or are replaced there.
    """
    primary_of = {entry.id: entry.primary_id for entry in view.nodes[0].view}
    owners = [node.id for node in view.primaries if node.entry.ranges]
    if primary_of.get(lost_id) in owners:
        return primary_of[lost_id]
    replicas = Counter(primary_of.values())
    return min(owners, key=lambda owner: replicas[owner], default=None)


def has_rejoined(view: Topology, node: LiveNode) -> bool:
    """Whether `node` is a replica or a witness of this single shard already, or is about to be one."""
    primary = view.single_shard
    if primary is None or primary.id not in known_ids(node):
        return False
    return node.is_witness or node.entry.primary_id == primary.id


def takeover_advice(entry: NodeEntry) -> str:
    return (
        f"The slots of {entry.id[:8]} need a new primary. If no majority is left to elect one, send "
        "CLUSTER FAILOVER TAKEOVER to its most recent replica."
    )
