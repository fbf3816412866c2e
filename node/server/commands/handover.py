"""SHUTDOWN FAILOVER: a cluster primary hands its slots to a replica before it exits.

Only a replica can start a manual failover. So the primary puts `CLUSTER FAILOVER REPLICAID id` in the
replication stream, and the replica with that id acts on it.

Valkey 9 adds FORCE and exits at once. We ask for an ordinary manual failover and wait for it. Paused clients
then get MOVED instead of a broken connection. And a request that arrives late, after the shutdown was aborted
and writes have resumed, cannot lose any of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.cluster.effects import Level
from shoal.node.server.server import Server
from shoal.support.lazy_dataclasses import dataclass

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


@dataclass(frozen=True, slots=True)
class Handover:
    successor: Node
    """The replica that was asked to take over."""
    until_ms: int
    """When the shutdown stops waiting for it."""

    def is_over(self, server: Server) -> bool:
        """Whether it has succeeded or timed out, or the successor has stopped too.

        The successor also takes our place among the *acceptors*, the nodes that save the table which fences
        stale nodes (`cluster/voters/fencing.py`). It may need our consent for that.
        """
        assert server.cluster is not None
        if server.keyspace.steady_ms >= self.until_ms or not self.successor.connected:
            return True
        return not (server.is_primary or server.cluster.machine.awaits_successor(self.successor))


def owns_slots(server: Server) -> bool:
    return server.cluster is not None and server.cluster.view.myself.owns_slots


def begin_handover(server: Server) -> Handover | None:
    """Ask the best replica to take over. Return None if there are no slots or no suitable replica."""
    if server.cluster is None or not owns_slots(server):
        return None
    log = server.context.log
    stream = server.replication.stream
    if server.scripts.busy is not None:
        log(Level.WARNING, "No failover before the shutdown: a script is running.")
        return None
    replicas = [replica for replica in stream.attached if not replica.wants_snapshot_only]
    if not all(replica.node_id for replica in replicas):
        # All replicas get the request, and those that do not know it would report a damaged stream.
        log(Level.WARNING, "No failover before the shutdown: a replica does not support it.")
        return None
    offsets = {replica.node_id: replica.acked_offset for replica in replicas if replica.is_online}
    successor = server.cluster.machine.successor_for_shutdown(offsets)
    if successor is None:
        log(Level.WARNING, "No failover before the shutdown: no replica can take over.")
        return None
    if not stream.is_frozen:  # otherwise a manual failover is already in progress
        log(Level.NOTICE, f"Asking replica {successor.id} to take over before the shutdown.")
        server.propagation.send_to_replicas([(b"CLUSTER", b"FAILOVER", b"REPLICAID", successor.id.encode())])
    return Handover(successor, server.keyspace.steady_ms + server.config.cluster_manual_failover_timeout)
