"""Knows which node would lead a shard by Redis's rules, if the same processes had stopped and started.

Redis makes no fast failover. So a primary that Shoal has replaced within a node timeout of its exit would
still be the primary. That holds until it has synced with its successor, or until Redis would have replaced it
too: it has been away for a node timeout, while its successor and a majority run. In all other failovers,
Redis's roles are Shoal's.

A replica would be elected if it has been in sync with the primary since its own start, and within the limit
of `cluster-replica-validity-factor`. A factor of 0 lifts both conditions. Nobody elects a replica that all
other nodes have forgotten, as after an interrupted `shoal del-node`.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.sim.nodes.process import Process


@dataclass
class FastFailover:
    """One that Redis would not have made so far."""

    deposed: Node
    winner: Process
    replid: str
    """The replication ID that the winner has taken."""


class RedisRoles:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.fast_failovers: dict[Node, FastFailover] = {}
        """By successor."""
        self._followed: dict[Node, str] = {}
        """The ID of each replica's primary."""
        self._seen_ms: dict[Node, int] = {}
        self._returned_ms: dict[Node, int] = {}
        """When each node last came back from an absence of a node timeout or more."""

    def turned(self, node: Node) -> None:
        now_ms = self._cluster.scheduler.now
        if self._is_overdue(node):
            self._returned_ms[node] = now_ms
        self._seen_ms[node] = now_ms
        if (primary := node.view.myself.primary) is not None:
            self._followed[node] = primary.id
        elif node in self._followed and node.server.is_primary:
            self._note_promotion(node, self._followed.pop(node))

    def _note_promotion(self, node: Node, former_id: str) -> None:
        self.fast_failovers.pop(node, None)
        for former in self._seen_ms:
            if former.id == former_id and not (former.is_alive or self._is_overdue(former)):
                replid = node.server.replication.history.replid
                self.fast_failovers[node] = FastFailover(former, node.process, replid)

    def _is_overdue(self, node: Node) -> bool:
        now_ms = self._cluster.scheduler.now
        return now_ms - self._seen_ms.get(node, now_ms) > node.server.config.cluster_node_timeout

    def review(self, owners: Collection[Node], running: Collection[Node]) -> None:
        """Forget the fast failovers after which Redis's roles would be the same by now."""
        for successor, failover in list(self.fast_failovers.items()):
            deposed = failover.deposed
            link = deposed.server.replication.primary_link
            has_synced = link is not None and link.last_seen_ms is not None
            is_replaced = (
                successor in running and self._is_overdue(deposed) and self.has_majority(owners, running)
            )
            if has_synced or is_replaced or successor not in owners:
                del self.fast_failovers[successor]

    def primary_for(self, owner: Node) -> Node:
        """Return Redis's primary of the shard that this node leads."""
        failover = self.fast_failovers.get(owner)
        return owner if failover is None else failover.deposed

    def has_majority(self, owners: Collection[Node], running: Collection[Node]) -> bool:
        """Whether most of Redis's primaries run. Where replicas vote too, it takes most of Shoal's voters."""
        if not running:
            return False
        lists = [node.view for node in running if not node.view.voters.is_primaries]
        if lists:
            ids = {node.id for node in running}
            return all(2 * len(group & ids) > len(group) for view in lists for group in view.voter_groups)
        return 2 * sum(self.primary_for(owner) in running for owner in owners) > len(owners)

    def has_just_returned(self, node: Node) -> bool:
        """Whether Redis might still have this primary marked FAIL, which lasts two node timeouts."""
        since_ms = self._cluster.scheduler.now - 2 * node.server.config.cluster_node_timeout
        return self._returned_ms.get(node, 0) > since_ms

    def would_elect(self, node: Node, owner: Node) -> bool:
        """Whether this running node would replace Redis's primary of the owner's shard."""
        config = node.server.config
        if node is owner:  # it has won a fast failover
            has_restarted = node.process is not self.fast_failovers[owner].winner
            return not (has_restarted and config.cluster_replica_validity_factor)
        primary = node.view.myself.primary
        if primary is None or config.cluster_replica_no_failover:
            return False
        if primary.id != owner.id or primary.slot_bits != owner.view.myself.slot_bits:
            return False
        if not any(node.id in other.view.nodes for other in self._seen_ms if other is not node):
            return False
        if not config.cluster_replica_validity_factor:
            return True
        link = node.server.replication.primary_link
        if link is None or link.last_seen_ms is None:
            return False
        limit_ms = (config.cluster_replica_validity_factor + 1) * config.cluster_node_timeout
        age_ms = self._cluster.scheduler.now - link.last_seen_ms
        return age_ms <= limit_ms + 1000 * config.repl_ping_replica_period
