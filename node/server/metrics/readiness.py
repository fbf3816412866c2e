"""Whether a node should get new clients, and whether a rolling restart may move on to the next node."""

from __future__ import annotations

from shoal.node.server.cluster.single_shard.command_check import why_unavailable
from shoal.node.server.conditions.condition import Stops
from shoal.node.server.conditions.reporting import active_conditions
from shoal.node.server.server import Server


def why_not_ready(server: Server) -> str | None:
    """Return the reason, or None if the node is ready.

    A node that refuses only writes, because its memory or disk is full, is ready: it still serves reads.
    """
    for condition, message in active_conditions(server):
        # A condition, such as loading, counts if it stops all commands on keys or a rolling restart.
        if condition.stops in (Stops.KEYS, Stops.ROLLOUT):
            return message
    return None


def why_not_primary(server: Server) -> str | None:
    """Return why a load balancer should not send writes here, or None."""
    cluster = server.cluster
    if not server.is_primary or (cluster is not None and cluster.view.myself.is_replica):
        return "a replica"
    if cluster is None:
        return why_not_ready(server)
    if not cluster.view.myself.slot_count:
        return "owns no slots"
    # In a short outage, the primary of a single shard makes commands wait instead of refusing them.
    if server.gates.delays_clients:  # a load balancer would close the connections that are waiting
        return why_not_ready(server)
    return why_not_ready(server) or why_unavailable(server.context, is_write=True).lower() or None
