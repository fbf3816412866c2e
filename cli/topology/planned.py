"""The topology that a command would leave behind, for the rules to judge in advance. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from shoal.cli.topology.slot_plans import SAFE_PRIMARIES, Shard
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology
from shoal.cluster.plans import Move
from shoal.cluster.slot_sets import bits_of, ranges_of

_Entries = dict[str, NodeEntry]


def new_cluster(nodes: Sequence[LiveNode], shards: Sequence[Shard]) -> Topology:
    """Return the cluster that these nodes form. Those in no shard are witnesses."""
    ids = {node.address: node.id for node in nodes}
    entries = {node.id: node.entry for node in nodes}
    for shard in shards:
        primary = ids[shard.primary]
        entries[primary] = replace(entries[primary], ranges=((shard.first, shard.last),))
        for replica in shard.replicas:
            _follow(entries, ids[replica], primary)
    return _agreed(Topology(nodes[0].address, tuple(nodes)), entries)


def with_moves(view: Topology, moves: Iterable[Move]) -> Topology:
    """Move slots. A shard that gives away its last slot follows the target, as it does by default."""
    entries = _entries(view)
    for move in moves:
        slots = bits_of(move.slots)
        source = entries[move.source]
        target = entries[move.target]
        entries[source.id] = replace(source, ranges=ranges_of(source.slot_bits & ~slots))
        entries[target.id] = replace(target, ranges=ranges_of(target.slot_bits | slots))
        if source.ranges and not entries[source.id].ranges:
            _follow(entries, source.id, target.id)
    return _agreed(view, entries)


def with_node(view: Topology, node: LiveNode) -> Topology:
    """Add a node, as a primary without slots or as a witness."""
    others = (each for each in view.nodes if each.id != node.id)
    grown = replace(view, nodes=(*others, node))
    return _agreed(grown, _entries(grown))


def without_node(view: Topology, node_id: str) -> Topology:
    """Remove a node. Its slots and replicas must have been given to others."""
    entries = _entries(view)
    entries.pop(node_id, None)
    return _agreed(view, entries)


def with_replica(view: Topology, node_id: str, primary_id: str) -> Topology:
    """Make a node a replica of a primary."""
    entries = _entries(view)
    _follow(entries, node_id, primary_id)
    return _agreed(view, entries)


def with_failover(view: Topology, replica_id: str) -> Topology:
    """Let a replica take over its shard."""
    entries = _entries(view)
    replica = entries[replica_id]
    if primary := entries.get(replica.primary_id or ""):
        flags = (replica.flags - {"slave"}) | {"master"}
        entries[replica_id] = replace(replica, flags=flags, primary_id=None, ranges=primary.ranges)
        _follow(entries, primary.id, replica_id)
    return _agreed(view, entries)


def _entries(view: Topology) -> _Entries:
    return {lost.entry.id: lost.entry for lost in view.absent} | {node.id: node.entry for node in view.nodes}


def _follow(entries: _Entries, node_id: str, primary_id: str) -> None:
    """Make a node and its replicas follow a primary."""
    for entry in list(entries.values()):
        if node_id in (entry.id, entry.primary_id):
            flags = (entry.flags - {"master"}) | {"slave"}
            entries[entry.id] = replace(entry, flags=flags, primary_id=primary_id, ranges=())


def _agreed(view: Topology, entries: _Entries) -> Topology:
    """Return the topology in which exactly these members exist, and all nodes know that."""
    peers = {key: replace(entry, flags=entry.flags - {"myself"}) for key, entry in entries.items()}
    voters = ",".join(_voters(view, entries))
    nodes = []
    for node in view.nodes:
        if entry := entries.get(node.id):
            own_view = peers | {node.id: entry}
            info = {**node.cluster_info, "cluster_voters": voters}
            nodes.append(replace(node, entry=entry, view=tuple(own_view.values()), cluster_info=info))
    remaining = (lost for lost in view.unreachable if lost.entry.id in entries)
    unreachable = (replace(lost, entry=entries[lost.entry.id]) for lost in remaining)
    return replace(view, nodes=tuple(nodes), unreachable=tuple(unreachable))


def _voters(view: Topology, entries: _Entries) -> list[str]:
    """Predict who votes (see docs/internals/voters.md). A layout keeps its voters, or chooses better ones."""
    owners = [entry.id for entry in entries.values() if entry.ranges]
    replicas_vote = all("cluster_voting" in node.cluster_info for node in view.nodes if node.id in owners)
    if replicas_vote and len(owners) < SAFE_PRIMARIES <= len(entries):
        return list(entries)
    if view.nodes[0].is_self_managing:
        return sorted(view.voter_ids)
    return owners
