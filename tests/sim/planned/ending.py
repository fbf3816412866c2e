"""The end of a run: with all nodes started, the cluster converges and has exactly the acknowledged data."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.cli.migration.conflicts import PREFIX as CONFLICT_PREFIX
from tests.sim.actors.reshard import needs_fix
from tests.sim.checkers.convergence import check_structures, disagreements
from tests.sim.checkers.datasets import database_of, is_in_sync, owns
from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster
from tests.sim.planned.operations import Operator
from tests.sim.planned.terminal import Terminal
from tests.sim.planned.workload import Workload

CONVERGE_BASE_MS = 90_000
"""It exceeds `cluster-blacklist-ttl`, for which a node may be half removed."""
CONVERGE_TIMEOUTS = 15


class Ending:
    """The operator finishes interrupted operations, but forces nothing."""

    def __init__(
        self, cluster: PlannedCluster, operator: Operator, terminal: Terminal, workload: Workload
    ) -> None:
        self._cluster = cluster
        self._operator = operator
        self._terminal = terminal
        self._workload = workload
        self._limit_ms = CONVERGE_BASE_MS + CONVERGE_TIMEOUTS * cluster.options.node_timeout_ms

    def run(self) -> Iterator[int]:
        yield from self._converge()
        self._compare_replicas()
        yield from self._drain()
        yield from self._converge()
        self._require_no_keys()
        check_structures(self._cluster.members)

    def _converge(self) -> Iterator[int]:
        cluster = self._cluster
        began_ms = tidied_ms = cluster.scheduler.now
        pause_ms = 10 * cluster.options.max_delay_ms
        while problem := next(self._problems(), ""):
            now_ms = cluster.scheduler.now
            if now_ms > began_ms + self._limit_ms:
                cluster.fail(f"not converged after {self._limit_ms} ms with all nodes started: {problem}")
            if now_ms > tidied_ms + max(2000, (now_ms - began_ms) // 3) and not self._operator.is_busy:
                tidied_ms = now_ms
                self._tidy_up()
            yield pause_ms
            pause_ms = min(2 * pause_ms, cluster.options.tick_ms)

    def _problems(self) -> Iterator[str]:
        members = self._cluster.members
        if self._operator.is_busy:
            yield "an operation continues"
        yield from (f"{node} is stopped" for node in members if not node.is_alive)
        yield from disagreements(members)
        by_id = {node.id: node for node in members}
        for node in members:
            view = node.view
            if view.handoffs or node.server.slot_migrations.running:
                yield f"an atomic migration continues on {node}"
            if node.server.pause.until_ms:
                yield f"{node} has paused writes"
            if view.myself.primary is not None:
                if not is_in_sync(node, by_id[view.myself.primary.id]):
                    yield f"{node} does not follow its primary"
                continue
            needs_replica = view.myself.slot_count and self._cluster.options.is_durable
            if needs_replica and not self._cluster.replicas_of(node):  # it notices that only later
                yield f"{node} has no replica"
            if view.myself.slot_count and node.server.gates.durability_problem:
                yield f"{node} refuses writes: {node.server.gates.durability_problem}"
            yield from (f"slot {slot} is open on {node}" for slot in (*view.migrating, *view.importing))
            yield from (f"{node} has stray keys in slot {slot}" for slot in _stray_slots(node))

    # --- the operator ------------------------------------------------------------------------------

    def _tidy_up(self) -> None:
        cluster = self._cluster
        self._operator.start_all()
        if not all(node.is_alive for node in cluster.members):
            return
        self._finish_removals()
        self._move_stranded_replicas()
        self._finish_additions()
        if cluster.options.is_durable:
            self._give_replicas()
        if not self._terminal.is_busy:
            self._fix()

    def _finish_removals(self) -> None:
        """Remove a node that some members have forgotten, unless it has got slots or replicas meanwhile."""
        cluster = self._cluster
        for node in filter(cluster.is_half_removed, cluster.members):
            is_needed = node.view.myself.is_primary and (node.view.myself.slot_count or _keys_of(node))
            # The replicas of a node that the tool has reset follow an ID that is gone.
            has_replicas = node.id == cluster.leaving[node] and cluster.replicas_of(node)
            if not (is_needed or has_replicas):
                cluster.record(f"finish the removal of {node}")
                cluster.removed.append(node)
                self._operator.switch_off(node)
        for member in cluster.members:
            for node in cluster.removed:
                if cluster.leaving[node] in member.view.nodes:
                    self._terminal.scripts.send(member, "CLUSTER", "FORGET", cluster.leaving[node])

    def _move_stranded_replicas(self) -> None:
        """A replica that was stopped while its primary was removed needs another."""
        cluster = self._cluster
        owners = [node for node in cluster.primaries if node.view.myself.slot_count]
        for replica in [replica for node in cluster.removed for replica in cluster.replicas_of(node)]:
            for owner in owners[:1]:
                cluster.record(f"{replica}: CLUSTER REPLICATE {owner}")
                self._terminal.scripts.send(replica, "CLUSTER", "REPLICATE", owner.id)

    def _finish_additions(self) -> None:
        members = self._cluster.members
        for node in members:
            if strangers := [each for each in members if each.id not in node.view.nodes]:
                self._terminal.scripts.send(node, "CLUSTER", "MEET", *strangers[0].address)

    def _give_replicas(self) -> None:
        """A durable shard whose last replica was moved or removed needs a new one."""
        cluster = self._cluster
        primaries = [node for node in cluster.primaries if not cluster.replicas_of(node)]
        needy = [node for node in primaries if node.view.myself.slot_count or node.view.importing]
        spares = [node for node in primaries if node not in needy and not _keys_of(node)]
        if needy and spares:
            cluster.record(f"{spares[0]}: CLUSTER REPLICATE {needy[0]}")
            self._terminal.scripts.send(spares[0], "CLUSTER", "REPLICATE", needy[0].id)
        elif needy:
            new = cluster.add_node()
            cluster.record(f"{new} joins as a spare")
            self._terminal.scripts.send(new, "CLUSTER", "MEET", *needy[0].address)

    def _fix(self) -> None:
        primaries = self._cluster.primaries
        if needs_fix(primaries):
            self._cluster.record("shoal fix --yes --force")
            self._terminal.shoal(primaries[0], "fix", "--yes", "--force")
        elif not disagreements(self._cluster.members) and not any(node.view.handoffs for node in primaries):
            self._mark_stray_keys(primaries)

    def _mark_stray_keys(self, primaries: list[Node]) -> None:
        """Show `shoal fix` the slots of stray keys. `--search-multiple-owners` would be too slow."""
        for node in primaries:
            for slot in _stray_slots(node):
                self._cluster.record(f"{node} has stray keys in slot {slot}")
                owner = node.view.slot_owner[slot]
                self._terminal.scripts.send(node, "CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id)

    # --- the data ----------------------------------------------------------------------------------

    def _compare_replicas(self) -> None:
        for primary in self._cluster.primaries:
            for replica in self._cluster.replicas_of(primary):
                if _contents(replica) != _contents(primary):
                    self._cluster.fail(f"{replica} has the offset of {primary}, but other data")

    def _drain(self) -> Iterator[int]:
        """Let the clients remove every key, which checks its last value."""
        cluster = self._cluster
        writers = self._workload.writers.values()
        deadline_ms = cluster.scheduler.now + self._limit_ms
        cluster.record("clients empty all shards")
        for writer in writers:
            writer.check_all_keys()
        pause_ms = 20 * cluster.options.max_delay_ms
        while slots := [writer.slot for writer in writers if not writer.is_drained]:
            if cluster.scheduler.now > deadline_ms:
                cluster.fail(f"no service: slot {slots[0]} takes no write although all nodes run")
            self._workload.drain(slots)
            yield pause_ms
            pause_ms = min(2 * pause_ms, cluster.options.node_timeout_ms)
        yield cluster.options.tick_ms  # a worker's last job may be on its way

    def _require_no_keys(self) -> None:
        for writer in self._workload.writers.values():
            for queue in writer.queues:
                self._cluster.counts["jobs of pops without a reply"] += queue.check_drained()
        for node in self._cluster.members:
            if keys := [key for key in _keys_of(node) if not key.startswith(CONFLICT_PREFIX.encode())]:
                self._cluster.fail(f"undone deletion: {node} still has {min(keys).decode()}")


def _keys_of(node: Node) -> list[bytes]:
    return list(database_of(node).keys())


def _stray_slots(node: Node) -> list[int]:
    return sorted(slot for slot in database_of(node).occupied_slots() if not owns(node, slot))


def _contents(node: Node) -> dict[bytes, list[object]]:
    return {key: list(value) for key, value in database_of(node).items()}
