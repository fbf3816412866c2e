"""Finds the nodes and slots that a condition of `table.py` is about. Tools build their commands from them."""

from __future__ import annotations

from shoal.node.server.conditions.condition import ServerParts


def awaited_members(server: ServerParts) -> frozenset[str]:
    """Return the nodes that keep this one from leading its durable shard. They may have newer writes."""
    durable = server.cluster.machine.durable_state if server.cluster is not None else None
    return durable.awaited if durable is not None else frozenset()


def awaited_replicas(server: ServerParts) -> list[str]:
    """Return the replicas for which a primary waits after an empty restart."""
    assert server.cluster is not None
    return list(server.cluster.machine.empty_primary_wait.replicas)


def unsupported_members(server: ServerParts) -> set[str]:
    """Return the members whose release is too old for this node."""
    assert server.cluster is not None
    view = server.cluster.view
    return view.unsupported.keys() & view.nodes.keys()


def unreachable_acceptors(server: ServerParts) -> frozenset[str]:
    """Return the acceptors of the fencing table that are failing or unknown.

    That table records which nodes are too stale to take over. A quorum of its acceptors must save each
    update.
    """
    assert server.cluster is not None
    view = server.cluster.view
    return view.fencing_table.acceptors.ids - {node.id for node in view.nodes.values() if node.is_working}


def stalled_replicas(server: ServerParts) -> list[str]:
    """Return the replicas that make no progress, although the cluster has not marked them FAIL."""
    assert server.cluster is not None
    nodes = server.cluster.view.nodes
    stalled = server.cluster.machine.stalled_replicas & nodes.keys()
    return [node_id for node_id in sorted(stalled) if not nodes[node_id].fail]


def crash_looping_peers(server: ServerParts) -> list[str]:
    return server.cluster.machine.crash_looping_nodes if server.cluster is not None else []


def awaited_voters(server: ServerParts) -> list[str]:
    return [node.id for node in server.cluster.machine.awaited_voters] if server.cluster is not None else []


def possible_winners(server: ServerParts) -> list[str]:
    """Return the silent nodes that may have replaced this shard's primary."""
    return [node.id for node in server.cluster.machine.possible_winners] if server.cluster is not None else []


def stray_slots(server: ServerParts) -> int:
    """Return the slots of other shards in which a closed import has left keys on this primary."""
    cluster = server.cluster
    if cluster is None or not (cluster.view.left_open_bits and cluster.view.myself.is_primary):
        return 0
    view = cluster.view
    return server.context.keyspace.slots_with_keys(
        view.left_open_bits & view.assigned_bits & ~view.importing_bits
    )
