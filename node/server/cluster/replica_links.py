"""Describes a primary's replication links, so that the cluster's state machine detects stalled replicas."""

from __future__ import annotations

from shoal.cluster.events import ReplicasObserved
from shoal.cluster.state.health import ReplicaLink
from shoal.cluster.state.node import Node
from shoal.node.server.state.gates import Gates
from shoal.node.server.writes.replica import Replica
from shoal.node.server.writes.replication_stream import ReplicationStream


def observe_replicas(
    myself: Node, stream: ReplicationStream, gates: Gates, last_tick_ms: int
) -> ReplicasObserved:
    """Build the event of each tick: the progress of each link, and whether writes wait for replicas.

    Silence is measured up to the previous tick. Since then, a long command may have kept us from reading.
    """
    links = {
        _node_id(myself, replica): _describe(replica, stream, last_tick_ms) for replica in stream.attached
    }
    has_given_up = gates.cannot_confirm and bool(gates.durability_problem)
    blocks_writes = gates.lacks_durable_replicas or gates.confirmations_stalled or has_given_up
    return ReplicasObserved(links, blocks_writes=blocks_writes)


def _node_id(myself: Node, replica: Replica) -> str:
    """Return the replica's ID in the cluster, if it is a member. Redis sends only its address."""
    if replica.node_id:
        return replica.node_id
    for node in myself.replicas:
        if node.ip == replica.host and replica.port in (node.tcp_port, node.tls_port):
            return node.id
    return ""


def _describe(replica: Replica, stream: ReplicationStream, last_tick_ms: int) -> ReplicaLink:
    """Summarize a link. Its `position` need only change with progress, so during a sync it is a time."""
    is_online = replica.is_online and replica.has_acknowledged
    return ReplicaLink(
        connection=replica.session.id,
        position=replica.acked_offset if is_online else replica.last_seen_ms,
        is_online=is_online,
        is_caught_up=replica.has_applied(stream.history.offset) and not replica.is_silent(last_tick_ms),
    )
