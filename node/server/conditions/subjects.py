"""Finds the nodes and slots that a condition of `table.py` is about. Tools build their commands from them."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cluster.slot_sets import bits_of, ranges_of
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
    """Return the slots of `find_stray_slots` as a bit mask."""
    return bits_of(find_stray_slots(server))


def find_stray_slots(server: ServerParts) -> Iterator[int]:
    """Yield the slots of other shards in which this primary has keys, although no migration involves them.

    A database above 0 that lives on one shard counts as the single slot that routes it.
    """
    cluster = server.cluster
    if cluster is None or not cluster.view.myself.is_primary:
        return
    view = cluster.view
    # The keys of `hidden_slots` are here as the copy of an atomic migration.
    expected = view.myself.slot_bits | view.importing_bits | cluster.machine.hidden_slots
    foreign = view.assigned_bits & ~expected
    sharded, *whole_databases = server.context.keyspace.moving_with(foreign)
    for database in whole_databases:
        yield from database.slots_in_use()
    slot = sharded.next_slot(0)  # the first slot with keys, from this one on
    for first, last in ranges_of(foreign):
        if slot is not None and slot < first:
            slot = sharded.next_slot(first)
        while slot is not None and slot <= last:
            yield slot
            slot = sharded.next_slot(slot + 1)
