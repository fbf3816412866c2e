"""One migration under load, with one fault before a given step.

A step is an effect or an output of a node in one of the two shards. Runs with the same seed are identical up
to the fault, so a run without a fault records the steps at which the others strike.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from shoal.cluster.effects import ClusterStateChanged, LogLine, TopologyChanged
from shoal.cluster.slots import SLOT_COUNT, home_slot
from shoal.node.server.state.effects import AdvancePeerTasks, SendToPeer
from tests.sim.actors.filler import FULL_DIRECTIVES, FullNodes
from tests.sim.checkers import Violation
from tests.sim.migration.workload import BUSY_MS, Workload, Write
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of
from tests.sim.nodes.links import WHOLE
from tests.sim.nodes.node import BUS_PORT, PORT, Node

SOURCE, TARGET = "10.0.0.0", "10.0.1.0"
SLOTS = (0, 1)
DATABASES = (2, 4, 1)
"""Of three equal shards: the first moves, the second stays on the source, and the third on the target."""
OUTAGE_MS = 3 * NODE_TIMEOUT_MS
"""Long enough for a failover, and for every timeout of a migration."""
_INVISIBLE = (LogLine, TopologyChanged, ClusterStateChanged, AdvancePeerTasks)
"""Effects that leave no trace outside the process. A kill after one is the same as a kill before it."""


@dataclass(frozen=True)
class Layout:
    """The source is the first shard, and the target the second."""

    replicas: tuple[int, ...]
    slot_counts: tuple[int, ...] = ()
    is_full: bool = False
    """Whether both shards are at `maxmemory`, so that the target must evict to import."""
    has_databases: bool = False
    """Whether whole databases are in use. One of the moving slots is then a home slot."""


LAYOUTS = (
    Layout((1, 1, 0)),
    Layout((0, 0, 0)),
    Layout((1, 1, 0, 0), (SLOT_COUNT - 2, 0, 1, 1)),  # a new shard gets its first slots
    Layout((1, 1, 0, 0), (2, SLOT_COUNT - 4, 1, 1)),  # the source loses its last slots
    Layout((2, 2, 0)),
    Layout((1, 1, 0, 0, 0)),  # a majority can vote without hearing from either side
    Layout((1, 1, 0), is_full=True),
    Layout((1, 1, 0), has_databases=True),
    Layout((0, 0, 0), has_databases=True),
)


class Trial:
    """The seed selects the layout. `fault` is a name in FAULTS, and strikes the node that takes the step."""

    def __init__(self, seed: int, fault: str = "", at_step: int = -1, *, is_durable: bool = False) -> None:
        layout, self._is_durable = LAYOUTS[seed % len(LAYOUTS)], is_durable
        source, target, *others = layout.replicas
        self.acknowledged: list[Write] = []
        self.cluster = Cluster(
            seed,
            (max(source, is_durable), max(target, is_durable), *others),
            layout.slot_counts,
            appendonly=True,
            cluster_durable_replicas=int(is_durable),
            cluster_migration_barrier=9,
            repl_timeout=20,  # ends a sync whose primary lost power before `run_until` gives up
            **(FULL_DIRECTIVES if layout.is_full else {}),
            **(WHOLE if layout.has_databases else {}),
        )
        self._databases = DATABASES if layout.has_databases else ()
        self._slots = tuple(slot + home_slot(DATABASES[0]) * layout.has_databases for slot in SLOTS)
        self.full_nodes = FullNodes(self.cluster, Random(seed)) if layout.is_full else None
        self.source, self.target = self.cluster.shards[:2]
        self._fault, self._at_step = fault, at_step
        self.steps: list[tuple[Node, object]] = []
        self._fault_ends_ms = 0
        self._without_power: set[Node] = set()
        self._first_primary = {shard[0].view.myself.shard_id: shard[0] for shard in self.cluster.shards}
        self._replaced: set[Node] = set()

    def run(self) -> None:
        """Raises Violation."""
        cluster = self.cluster
        if self.full_nodes is not None:
            self._fill(self.full_nodes)
        workload = Workload(cluster, self._slots, self._databases, has_expiry=self.full_nodes is None)
        self.acknowledged = workload.acknowledged
        started_ms = cluster.scheduler.now
        for node in (*self.source, *self.target):
            node.fsync_aof()
            node.before_step, node.after_turn = self._before_step, self._after_turn
        self._migrate()
        assert self._at_step < len(self.steps), "the migration has ended without the fault"
        if not self._fault and cluster.scheduler.now - started_ms > BUSY_MS:
            raise Violation("the migration waited for a timer")
        if not self._has_moved():
            if not self._fault:
                raise Violation("the migration failed without a fault")
            self._migrate()
        workload.stop()
        if self._is_durable and self._fault:
            workload.errors.discard("NOREPLICAS")
        workload.check([write for write in workload.acknowledged if self._must_survive(write)])
        if not self._has_moved():
            raise Violation("stuck: the second attempt failed too")
        if not self._fault and workload.errors - {"MOVED"}:
            raise Violation(f"clients got {workload.errors} without a fault")

    def _fill(self, full_nodes: FullNodes) -> None:
        """Half of the source's keys move."""
        first_of_target = next(iter(self.target[0].view.myself.slots()))
        for node, slots in ((self.source[0], (*self._slots, 2, 3)), (self.target[0], (first_of_target,))):
            full_nodes.fill(node, [tag_of(slot).strip("{}").encode() for slot in slots])
            self.cluster.ask(node, "WAIT", 1, 0)

    def _has_moved(self) -> bool:
        return self.cluster.owner_of(self._slots[0]).view.myself.is_in_shard_of(self.target[0].view.myself)

    def _migrate(self) -> None:
        cluster = self.cluster
        target = max(self.target, key=lambda node: (node.server.is_primary, node.view.myself.config_epoch))
        if cluster.rng.random() < 0.5:
            asked, command = target, ("CLUSTER", "MIGRATION", "IMPORT", *self._slots)
        else:
            asked = cluster.owner_of(self._slots[0])
            command = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *self._slots, "NODE", target.id)
        replies = []
        cluster.connect(asked).exchange([command], replies.append)
        # A machine that loses power does not close the connection.
        cluster.run_until(lambda: replies or not asked.is_alive, f"{asked} replies", every_ms=1)
        cluster.run_until(
            lambda: cluster.scheduler.now > self._fault_ends_ms and cluster.is_settled(), "the migration ends"
        )
        for node in cluster.nodes:
            node.before_step = lambda node, step: None

    def _before_step(self, node: Node, step: object) -> None:
        if not isinstance(step, _INVISIBLE):
            self.steps.append((node, step))
            if len(self.steps) - 1 == self._at_step:
                self.cluster.log.append(
                    f"{self.cluster.scheduler.now} {node} {self._fault} before {type(step).__name__}"
                )
                FAULTS[self._fault](self, node)

    # --- checks ------------------------------------------------------------------------------------

    def _after_turn(self, node: Node) -> None:
        self._check_one_shard_serves(node)
        if self.full_nodes is not None:
            self.full_nodes.check(node)

    def _check_one_shard_serves(self, changed: Node) -> None:
        if (
            changed.server.is_primary
            and (first := self._first_primary[changed.view.myself.shard_id]) is not changed
        ):
            self._replaced.add(first)
        if not _serves(changed, self._slots[0]):
            return
        me = changed.view.myself
        if any(
            _serves(node, self._slots[0]) and not node.view.myself.is_in_shard_of(me)
            for node in self._other_shard(changed)
        ):
            raise Violation("both shards serve the slots")

    def _must_survive(self, write: Write) -> bool:
        """By default, a write survives a failover only after WAIT, and may not survive a power cut."""
        if self._is_durable:
            return True
        if write.node in self._without_power:
            return False
        is_planned = self._fault == "manual-failover"
        all_replicas = max(len(self._shard_of(write.node)) - 1, write.requested_replicas)
        return is_planned or write.node not in self._replaced or write.replicas >= all_replicas

    # --- faults ------------------------------------------------------------------------------------

    def _shard_of(self, node: Node) -> list[Node]:
        return self.source if node in self.source else self.target

    def _other_shard(self, node: Node) -> list[Node]:
        return self.target if node in self.source else self.source

    def _later(self, delay_ms: int, action: Callable[[], None]) -> None:
        scheduler = self.cluster.scheduler
        self._fault_ends_ms = max(self._fault_ends_ms, scheduler.now + delay_ms + 50)
        scheduler.after(delay_ms, action)

    def _cut(self, nodes: list[Node], others: list[Node], port: int | None = None) -> None:
        network = self.cluster.network
        network.cut([node.host for node in nodes], [node.host for node in others if node not in nodes], port)
        self._later(OUTAGE_MS, network.heal)

    def restart(self, node: Node) -> None:
        node.kill()
        self._later(20, node.start)

    def crash(self, node: Node) -> None:
        """The node stays down for long enough to be replaced."""
        node.kill()
        self._later(OUTAGE_MS, node.start)

    def cut_power(self, node: Node) -> None:
        self._without_power.add(node)
        node.kill(loses_power=True)
        self._later(20, node.start)

    def restart_both(self, node: Node) -> None:
        self.restart(self.source[0])
        self.restart(self.target[0])

    def isolate(self, node: Node) -> None:
        self._cut([node], self.cluster.nodes)

    def stall_receivers(self, node: Node) -> None:
        """The target and all replicas stop reading for a while."""
        for receiver in (*self.source[1:], *self.target):
            self._later(0, receiver.pause)
            self._later(NODE_TIMEOUT_MS // 2, receiver.resume)

    def slow_network(self, node: Node) -> None:
        network = self.cluster.network
        self._later(OUTAGE_MS, partial(setattr, network, "max_delay_ms", network.max_delay_ms))
        network.max_delay_ms = NODE_TIMEOUT_MS // 10

    def separate_shards(self, node: Node) -> None:
        self._cut(self.source, self.target)

    def reset_connections(self, node: Node) -> None:
        for socket in self.cluster.network.sockets_of(node.host):
            self._later(0, socket.reset)

    def crash_ahead_of_replicas(self, node: Node, port: int | None = None) -> None:
        """The replicas stop hearing from their primary, and then it dies."""
        primary, *replicas = self._shard_of(node)
        self._cut(replicas, [primary], port)
        self._later(100, lambda: self.crash(primary))

    def crash_ahead_of_replication(self, node: Node) -> None:
        self.crash_ahead_of_replicas(node, PORT)

    def delay_claim(self, node: Node) -> None:
        self._cut(self.target, self.cluster.nodes, BUS_PORT)

    def crash_source_before_claim(self, node: Node) -> None:
        """The target's packets are delayed, so the source's replica is elected before it gets its claim."""
        self.delay_claim(node)
        self._later(
            50, lambda: self.cluster.connect(self.cluster.shards[2][0]).send(("CLUSTER", "BUMPEPOCH"))
        )
        self._later(100, lambda: self.crash(self.source[0]))

    def fail_over_manually(self, node: Node) -> None:
        self.cluster.connect(self._shard_of(node)[-1]).send(("CLUSTER", "FAILOVER"))
        self._later(200, lambda: None)

    def cancel(self, node: Node) -> None:
        self.cluster.connect(self._shard_of(node)[0]).send(("CLUSTER", "MIGRATION", "CANCEL", "ALL"))
        self._later(0, lambda: None)  # the target's request may still be on its way to the source

    def break_nodes_conf(self, node: Node) -> None:
        """Saves fail for a while, and then the node restarts from the last one that succeeded."""

        def repair() -> None:
            node.nodes_conf.error = None
            self.restart(node)

        node.nodes_conf.error = OSError(5, "Input/output error")
        self._later(300, repair)


def _serves(node: Node, slot: int) -> bool:
    gates = node.server.gates
    return (
        node.is_alive
        and gates.cluster_ok
        and bool(node.view.myself.slot_bits & ~gates.paused_slots & 1 << slot)
    )


FAULTS = {
    "restart": Trial.restart,
    "crash": Trial.crash,
    "power-cut": Trial.cut_power,
    "restart-both": Trial.restart_both,
    "isolate": Trial.isolate,
    "stalled-receivers": Trial.stall_receivers,
    "slow-network": Trial.slow_network,
    "separate-shards": Trial.separate_shards,
    "reset-connections": Trial.reset_connections,
    "lagging-replicas": Trial.crash_ahead_of_replicas,
    "stalled-replication": Trial.crash_ahead_of_replication,
    "silent-target": Trial.delay_claim,
    "late-claim": Trial.crash_source_before_claim,
    "manual-failover": Trial.fail_over_manually,
    "cancel": Trial.cancel,
    "broken-nodes-conf": Trial.break_nodes_conf,
}


def record_steps(seed: int, *, is_durable: bool = False) -> list[tuple[Node, object]]:
    trial = Trial(seed, is_durable=is_durable)
    trial.run()
    return trial.steps


def find_steps(seed: int, message: bytes, host: str) -> list[int]:
    """The steps of one node, from the moment when the source sends a message."""
    steps = record_steps(seed)
    first = next(
        at for at, (_, step) in enumerate(steps) if isinstance(step, SendToPeer) and message in step.data
    )
    return [at for at, (node, _) in enumerate(steps) if at >= first and node.host == host]
