"""A shard serves in time whenever its newest copy and a majority run.

The newest copy is on the primary with the greatest epoch. If that has stopped, it is also on each replica
that had its whole replication stream then. The majority is one of the primaries that own slots.

- With `cluster-require-full-coverage`, that must hold for all shards.
- In durable mode, the shard also needs a replica, and all its nodes must run.
- A slot that is moving need not be served, and a replica that is half removed does not count.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cluster.slot_sets import ALL_SLOTS
from tests.sim.checkers.availability import SERVE_BASE_MS, SERVE_TIMEOUTS
from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster
from tests.sim.planned.workload import Workload


class Liveness:
    def __init__(self, cluster: PlannedCluster, workload: Workload) -> None:
        self._cluster = cluster
        self._workload = workload
        self._equal_replicas: dict[Node, list[Node]] = {}
        """For each node, the replicas that had its whole stream at its last exit."""
        cluster.on_exit.append(self._exited)
        cluster.after_change.append(self._forget_moved_replica)

    def _exited(self, node: Node) -> None:
        replicas = self._cluster.replicas_of(node)
        self._equal_replicas[node] = [each for each in replicas if _has_whole_stream(each, node)]

    def _forget_moved_replica(self, node: Node) -> None:
        for primary, replicas in self._equal_replicas.items():
            if node in replicas and node.view.myself.shard_primary.id != primary.id:
                replicas.remove(node)

    def require_service(self) -> Iterator[int]:
        """Yield pauses until each slot that can be served has taken a write. No operation may intervene."""
        cluster = self._cluster
        began_ms = cluster.scheduler.now
        limit_ms = SERVE_BASE_MS + SERVE_TIMEOUTS * cluster.options.node_timeout_ms
        pause_ms = 10 * cluster.options.max_delay_ms
        served: set[int] = set()
        while silent := [slot for slot in self._servable_slots() if slot not in served]:
            if cluster.scheduler.now > began_ms + limit_ms:
                stopped = [node for node in cluster.members if not node.is_alive]
                cluster.fail(
                    f"no service: slot {silent[0]} of {cluster.latest_owner(silent[0])} took no write for"
                    f" {limit_ms} ms, although its newest copy and a majority run. Stopped: {stopped}"
                )
            self._workload.probe(silent, served)
            yield pause_ms
            pause_ms = min(2 * pause_ms, cluster.options.node_timeout_ms)
        if len(cluster.alive) < len(cluster.members):
            cluster.counts["slots served without a node"] += len(self._servable_slots())

    def _servable_slots(self) -> list[int]:
        cluster = self._cluster
        owners = self._owners()
        if 2 * sum(node.is_alive for node in owners) <= len(owners):
            return []
        able = [node for node in owners if self._has_newest_copy(node)]
        slots = sum(owners[node] for node in able)
        if slots != ALL_SLOTS and cluster.options.directives["cluster_require_full_coverage"]:
            return []
        return [
            slot for slot in cluster.options.busy_slots if slots >> slot & 1 and not cluster.is_moving(slot)
        ]

    def _owners(self) -> dict[Node, int]:
        """The members that have the latest claim to a slot, running or not, with those slots."""
        owners: dict[Node, int] = {}
        covered = 0
        for node in sorted(self._cluster.members, key=lambda node: -node.view.myself.config_epoch):
            if slots := node.view.myself.slot_bits & ~covered:
                owners[node] = slots
                covered |= slots
        return owners

    def _has_newest_copy(self, owner: Node) -> bool:
        cluster = self._cluster
        if cluster.options.is_durable:
            has_replica = not all(map(cluster.is_half_removed, cluster.replicas_of(owner)))
            return has_replica and all(node.is_alive for node in cluster.shard_of(owner))
        if owner.is_alive:
            return True
        return any(
            node.is_alive and not cluster.is_half_removed(node) for node in self._equal_replicas[owner]
        )


def _has_whole_stream(replica: Node, primary: Node) -> bool:
    ours = replica.server.replication.history
    theirs = primary.server.replication.history
    return (ours.replid, ours.offset) == (theirs.replid, theirs.offset)
