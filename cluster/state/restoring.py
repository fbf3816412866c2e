"""Builds the view of a restarted node from the content of nodes.conf."""

from __future__ import annotations

from shoal.cluster.bus.messages import NodeFlag
from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS
from shoal.cluster.state.saved import SavedConfig, SavedNode
from shoal.cluster.state.view import ClusterView, Node


def restore_view(saved: SavedConfig, now_ms: int) -> ClusterView:
    """Build a view from the content of nodes.conf. Raises ValueError if that is inconsistent."""
    loaded = {entry.id: _restore_node(entry, now_ms) for entry in saved.nodes}
    mine = [node for node in loaded.values() if node.is_myself]
    if len(mine) != 1:
        raise ValueError(f"{len(mine)} nodes are marked as myself")
    view = ClusterView(mine[0], loaded, last_vote_epoch=saved.last_vote_epoch, **saved.variables())
    view.ballot = max(saved.ballot, saved.voters.ballot)
    former_addresses = dict(saved.former_addresses)
    client_addresses = dict(saved.client_addresses)
    for node in loaded.values():
        node.client_address = client_addresses.get(node.id, NO_CLIENT_ADDRESS)
        node.former_address = former_addresses.get(node.id) if node.noaddr else None
        node.is_outdated = saved.recent_offset is None if node.is_myself else node.id in saved.outdated
    for entry in saved.nodes:
        if entry.primary is not None:
            primary = loaded.get(entry.primary)
            if primary is None or entry.primary == entry.id:
                raise ValueError(f"node {entry.id} follows {entry.primary}, which is not among the nodes")
            view.make_replica(loaded[entry.id], primary)
        view.assign(ranges_to_bits(entry.slots), loaded[entry.id])
    for mark, pairs in ((view.mark_migrating, saved.migrating), (view.mark_importing, saved.importing)):
        for slot, node_id in pairs:
            if node_id not in loaded:
                raise ValueError(f"slot {slot} is open towards {node_id}, which is not among the nodes")
            mark(slot, loaded[node_id])
    view.changed_marks.clear()
    view.handoffs = {handoff.name: handoff for handoff in saved.handoffs}
    # In a file written by hand or by an old server, the current epoch may be below a config epoch.
    view.current_epoch = max(saved.current_epoch, *(node.config_epoch for node in loaded.values()))
    view.count_voters()
    return view


def _restore_node(entry: SavedNode, now_ms: int) -> Node:
    flags = entry.flags
    node = Node(
        id=entry.id,
        created_ms=now_ms,
        ip=entry.ip,
        tcp_port=entry.tcp_port,
        tls_port=entry.tls_port,
        bus_port=entry.bus_port,
        hostname=entry.hostname,
        human_name=entry.human_name,
        shard_id=entry.shard_id,
        is_myself=bool(flags & NodeFlag.MYSELF),
        is_primary=bool(flags & NodeFlag.PRIMARY),
        is_replica=bool(flags & NodeFlag.REPLICA),
        pfail=bool(flags & NodeFlag.PFAIL),
        fail=bool(flags & NodeFlag.FAIL),
        noaddr=bool(flags & NodeFlag.NOADDR),
        migrate_to=bool(flags & NodeFlag.MIGRATE_TO),
        nofailover=bool(flags & NodeFlag.NOFAILOVER),
        config_epoch=entry.config_epoch,
        pong_received_ms=now_ms if entry.pong_received_ms else 0,  # the wall clock may have changed
    )
    node.knows_us = True
    if node.is_myself:
        node.pfail = node.fail = False
    if node.fail:
        node.failed_at_ms = now_ms
    return node
