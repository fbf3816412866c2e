"""Whether a node should get new clients, and whether a rolling restart may move on to the next node."""

from __future__ import annotations

from shoal.node.server.cluster.single_shard.command_check import why_unavailable
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.server import Server


def why_not_ready(server: Server) -> str | None:
    """Return the reason, or None if the node is ready.

    A node that refuses only writes, because its memory or disk is full, is ready: it still serves reads.
    """
    cluster, gates = server.cluster, server.gates
    if server.loading:
        return "loading the dataset"
    if gates.pause.shutdown_until_ms:
        return "shutting down"
    if server.scripts.busy is not None:
        return "busy with a script"
    if cluster is not None and not cluster.view.state_ok:
        return "the cluster is down"
    # For one node timeout after a restart, the cluster state may be ok although no other node is reachable.
    if cluster is not None and not cluster.view.has_heard_from_majority():
        return f"no contact with the majority of the {cluster.view.voters.name} yet"
    if gates.awaits_records:
        return "catching up with the shared state"
    if cluster is not None and cluster.view.myself.is_replica and server.is_primary:
        return "the address of the primary is unknown"
    if cluster is not None and (terms := cluster.machine.terms) is not None and terms.is_recovering:
        return "may lack confirmed writes"
    if gates.is_primary_link_down:
        return "not in sync with the primary"
    if not server.is_primary and server.aof.state is AofMode.WAITING:
        # If this replica took over now and then crashed, it would restart from outdated files.
        return "writing the AOF after a full sync"
    return (cluster and cluster.machine.rollout_obstacle) or None


def why_not_primary(server: Server) -> str | None:
    """Return why a load balancer should not send writes here, or None."""
    cluster = server.cluster
    if not server.is_primary or (cluster is not None and cluster.view.myself.is_replica):
        return "a replica"
    if cluster is None:
        return why_not_ready(server)
    if not cluster.view.myself.slot_count:
        return "owns no slots"
    if server.gates.delays_clients:  # a load balancer would close the connections that are waiting
        return why_not_ready(server)
    return why_not_ready(server) or why_unavailable(server.context, is_write=True).lower() or None
