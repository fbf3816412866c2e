"""The planned operations. None is forced, and the operator takes no more care than the tools do."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from random import Random

from tests.sim.actors.scripts import Script
from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster, describe
from tests.sim.planned.terminal import Terminal
from tests.sim.planned.workload import Workload

OPERATIONS = (
    "stop_primary",
    "stop_replica",
    "restart_primary",
    "restart_replica",
    "start",
    "restart_cluster",
    "fail_over",
    "reshard",
    "reshard_key_by_key",
    "reshard_like_redis_cli",
    "migrate_slots",
    "fix",
    "add_primary",
    "add_replica",
    "move_replica",
    "remove_node",
    "save",
    "rewrite_aof",
    "turn_aof_on",
    "empty_shard",
)
"""Methods of `Operator`. Each takes the nodes from which it may choose, and may raise NotApplicable."""

MAX_MEMBERS = 11
MAX_SLOTS_TO_DRAIN = 16
INTERRUPT_SHARE = 0.2
LATE_SHARE = 0.35
ELECTION_MS = 4000
TOOL_PATIENCE_MS = 20_000
MIGRATE_OPTIONS = ((1, 20), (10, 60_000))
"""Batch sizes and timeouts. The short timeout expires while a target waits for its replica."""

Nodes = Sequence[Node]


class NotApplicable(Exception):  # noqa: N818
    """No node suits the operation."""


class Operator:
    def __init__(self, cluster: PlannedCluster, rng: Random, terminal: Terminal, workload: Workload) -> None:
        self._cluster = cluster
        self._rng = rng
        self._terminal = terminal
        self._workload = workload
        self._restart_delays: dict[Node, int] = {}
        """For the nodes that start again after their exit."""
        self._asked_to_stop_ms: dict[Node, int] = {}
        self._stays_down: set[Node] = set()
        self._due_actions = 0
        cluster.on_exit.append(self._exited)

    @property
    def is_busy(self) -> bool:
        """Whether a tool runs, or a node is about to stop or start."""
        is_stopping = any(map(self._is_stopping, self._cluster.alive))
        return is_stopping or self._due_actions > 0 or self._terminal.is_busy

    def draw_pause_ms(self) -> int:
        """A pause that may end within a round trip, a tick, an election or a node timeout, or after it."""
        options = self._cluster.options
        limits = [0, 4 * options.max_delay_ms, options.tick_ms, ELECTION_MS, 2 * options.node_timeout_ms]
        return self._rng.randint(0, self._rng.choice(limits))

    def _later(self, delay_ms: int, action: Callable[[], None]) -> None:
        def act() -> None:
            self._due_actions -= 1
            with suppress(NotApplicable):
                action()

        self._due_actions += 1
        self._cluster.scheduler.after(delay_ms, act)

    def _choose(self, nodes: Nodes) -> Node:
        if not nodes:
            raise NotApplicable
        return self._rng.choice(nodes)

    def _send(self, node: Node, *command: str | int) -> None:
        self._cluster.record(f"{describe(node)}: {' '.join(map(str, command))}")
        self._terminal.scripts.send(node, *command)

    def _shoal(self, command: str, *arguments: object, on_success: Callable[[], None] = lambda: None) -> None:
        members = [node for node in _running(self._cluster.members) if len(node.view.nodes) > 1]
        first = self._choose(members)
        self._terminal.shoal(first, command, *arguments, on_success=on_success)
        self._cluster.record(" ".join(map(str, ["shoal", command, first, *arguments])))
        self._limit_tool()

    def _limit_tool(self) -> None:
        soon_ms = self._rng.randint(1, 60 * self._cluster.options.max_delay_ms)
        self._terminal.interrupt_after(soon_ms if self._rng.random() < INTERRUPT_SHARE else TOOL_PATIENCE_MS)

    # --- stops and starts --------------------------------------------------------------------------

    def stop_primary(self, nodes: Nodes) -> None:
        self._stop(_primaries(nodes))

    def stop_replica(self, nodes: Nodes) -> None:
        self._stop(_replicas(nodes))

    def restart_primary(self, nodes: Nodes) -> None:
        self._stop(_primaries(nodes), restart_after_ms=self.draw_pause_ms())

    def restart_replica(self, nodes: Nodes) -> None:
        self._stop(_replicas(nodes), restart_after_ms=self.draw_pause_ms())

    def restart_cluster(self, nodes: Nodes) -> None:
        """Stop all nodes, at once or in any order. When the last has exited, start them in any order."""
        running = self._rng.sample(self._cluster.alive, len(self._cluster.alive))
        if not running:
            raise NotApplicable
        self._cluster.record("restart the cluster")
        if self._rng.random() < 0.3:
            running.sort(key=lambda node: node.view.myself.is_primary)
        gap_ms = self._rng.choice([0, 20, 300])
        for at, node in enumerate(running):
            self._later(at * gap_ms, partial(self._stop, [node]))
        self._later(len(running) * gap_ms + 1, self._start_all_after_exits)

    def _start_all_after_exits(self) -> None:
        if any(map(self._is_stopping, self._cluster.alive)):
            self._later(100, self._start_all_after_exits)
        else:
            self.start_all()

    def start_all(self) -> None:
        """Start the stopped nodes in any order. Sometimes a primary is late enough to be replaced."""
        stopped = self._startable(self._cluster.nodes)
        self._rng.shuffle(stopped)
        owners = [node for node in stopped if node.view.myself.owns_slots and self._cluster.replicas_of(node)]
        late = owners[:1] if self._rng.random() < LATE_SHARE else []
        delay_ms = 0
        for node in stopped:
            extra_ms = self._cluster.options.node_timeout_ms + ELECTION_MS if node in late else 0
            self._later(delay_ms + extra_ms, partial(self._start, [node]))
            if self._rng.random() < 2 / len(stopped):
                delay_ms += self.draw_pause_ms()

    def start_all_but(self, absent: Node) -> None:
        for node in self._startable(self._cluster.nodes):
            if node is not absent:
                self._start([node])

    def start(self, nodes: Nodes) -> None:
        self._start(self._startable(nodes) or self._cluster.nodes)

    def _startable(self, nodes: Nodes) -> list[Node]:
        return [node for node in nodes if not node.is_alive and node not in self._stays_down]

    def _start(self, nodes: Nodes) -> None:
        node = self._choose(self._startable(nodes))
        self._cluster.record(f"start {describe(node)}")
        self._cluster.counts["starts"] += 1
        slots = self._cluster.busy_slots_of(node)
        node.start()
        self._cluster.scheduler.after(self.draw_pause_ms(), partial(self._workload.burst, slots, 3))

    def _is_stopping(self, node: Node) -> bool:
        """Whether the node is shutting down, or a SHUTDOWN may be on its way there."""
        asked_ms = self._asked_to_stop_ms.get(node, 0)
        is_unread = node.process.is_paused and asked_ms >= node.started_ms
        return node.is_stopping or is_unread or self._cluster.scheduler.now < asked_ms + 10

    def _stop(self, nodes: Nodes, restart_after_ms: int | None = None) -> None:
        """Stop one of the nodes. None gets a second request, because that would force it."""
        node = self._choose([node for node in _running(nodes) if not self._is_stopping(node)])
        self._asked_to_stop_ms[node] = self._cluster.scheduler.now
        self._restart_delays.pop(node, None)
        if restart_after_ms is not None:
            self._restart_delays[node] = restart_after_ms
        way = self._rng.choices(["SIGTERM", "SHUTDOWN", "SHUTDOWN FAILOVER"], [5, 3, 1])[0]
        if way == "SIGTERM":
            self._cluster.record(f"{describe(node)}: SIGTERM")
            node.terminate()
        else:
            self._send(node, *way.split())

    def _exited(self, node: Node) -> None:
        if node in self._restart_delays:
            self._later(self._restart_delays.pop(node), partial(self._start, [node]))

    # --- roles and members -------------------------------------------------------------------------

    def fail_over(self, nodes: Nodes) -> None:
        self._send(self._choose(_replicas(nodes)), "CLUSTER", "FAILOVER")

    def add_primary(self, nodes: Nodes) -> None:
        self._add()

    def add_replica(self, nodes: Nodes) -> None:
        """The primary may be stopped."""
        members = [node for node in nodes if node not in self._cluster.removed and len(node.view.nodes) > 1]
        primary = self._choose([node for node in members if node.view.myself.is_primary])
        self._add("--primary-id", primary.id)

    def _add(self, *arguments: str) -> None:
        if len(self._cluster.members) >= MAX_MEMBERS or not self._cluster.primaries:
            raise NotApplicable
        new = self._cluster.add_node()
        self._shoal(f"add-node {new.host}:{new.address[1]}", *arguments)

    def move_replica(self, nodes: Nodes) -> None:
        """Move a replica out of its shard, or into one of these nodes' shards."""
        cluster = self._cluster
        moves = [
            (replica, primary)
            for replica in _replicas(cluster.members)
            for primary in cluster.primaries
            if primary not in cluster.shard_of(replica) and (replica in nodes or primary in nodes)
        ]
        if not moves:
            raise NotApplicable
        replica, primary = self._rng.choice(moves)
        cluster.record(f"{describe(replica)}: CLUSTER REPLICATE {primary}")
        self._terminal.scripts.send(replica, "CLUSTER", "REPLICATE", primary.id)

    def remove_node(self, nodes: Nodes) -> None:
        def finish() -> None:
            self._cluster.removed.append(node)
            if len(node.view.nodes) > 1:  # the tool says that it must not be used without a reset
                self.switch_off(node)

        members = [node for node in nodes if node not in self._cluster.removed and len(node.view.nodes) > 1]
        node = self._choose([node for node in members if node.view.myself.slot_count <= MAX_SLOTS_TO_DRAIN])
        self._cluster.record(f"remove {describe(node)}")
        node_id = node.id
        self._shoal("del-node", node_id, "--yes", on_success=finish)
        self._cluster.leaving[node] = node_id

    def switch_off(self, node: Node) -> None:
        """Stop a node for good."""
        self._stays_down.add(node)
        self.stop_if_running(node)

    def stop_if_running(self, node: Node) -> None:
        with suppress(NotApplicable):
            self._stop([node])

    # --- slots -------------------------------------------------------------------------------------

    def reshard(self, nodes: Nodes, *arguments: object) -> None:
        _, target, slots = self._choose_move(nodes)
        self._shoal("reshard", "--to", target.id, "--ranges", ",".join(map(str, slots)), "--yes", *arguments)

    def reshard_key_by_key(self, nodes: Nodes) -> None:
        self.reshard(nodes, *self._rng.choice([("--key-by-key",), ("--pipeline", 1)]))

    def reshard_like_redis_cli(self, nodes: Nodes) -> None:
        self._require_sound_slots()
        source, target, slots = self._choose_move(nodes)
        self._terminal.redis_cli(self._move_like_redis_cli(source, target, slots))
        self._limit_tool()

    def migrate_slots(self, nodes: Nodes) -> None:
        """Start an atomic migration without the tool."""
        source, target, slots = self._choose_move(nodes)
        ranges = [end for slot in slots for end in (slot, slot)]
        if self._rng.random() < 0.5:
            self._send(target, "CLUSTER", "MIGRATION", "IMPORT", *ranges)
        else:
            self._send(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ranges, "NODE", target.id)

    def fix(self, nodes: Nodes) -> None:
        self._shoal("fix", "--yes")

    def _choose_move(self, nodes: Nodes) -> tuple[Node, Node, list[int]]:
        """Choose a source and a target, if possible with one among the nodes, and one slot or all."""
        cluster = self._cluster
        routes = [
            (source, target)
            for source in cluster.primaries
            for target in cluster.primaries
            if source is not target and cluster.busy_slots_of(source)
        ]
        near = [(source, target) for source, target in routes if source in nodes or target in nodes]
        if not near and (not routes or len(nodes) == 1):  # the caller tries one node before its neighbors
            raise NotApplicable
        source, target = self._rng.choice(near or routes)
        slots = [self._rng.choice(cluster.busy_slots_of(source))]
        if self._rng.random() < 0.25:
            is_small = source.view.myself.slot_count <= MAX_SLOTS_TO_DRAIN
            slots = list(source.view.myself.slots()) if is_small else cluster.busy_slots_of(source)
        cluster.record(f"move the slots {slots} from {source} to {target}")
        self._workload.burst(set(slots) & self._workload.writers.keys(), 8)
        return source, target, slots

    def _require_sound_slots(self) -> None:
        """redis-cli starts no reshard unless the nodes that answer agree, and have no open slot."""
        views = [node.view for node in _running(self._cluster.members) if len(node.view.nodes) > 1]
        maps = [{each.id: each.slot_bits for each in view.nodes.values() if each.slot_bits} for view in views]
        if any(slot_map != maps[0] for slot_map in maps):
            raise NotApplicable
        owners = [node.id for node in self._cluster.primaries if node.view.myself.slot_count]
        if not maps or maps[0].keys() != set(owners):
            raise NotApplicable
        if any(node.view.migrating or node.view.importing for node in self._cluster.primaries):
            raise NotApplicable

    def _move_like_redis_cli(self, source: Node, target: Node, slots: Sequence[int]) -> Script:
        """The commands of `redis-cli --cluster reshard`, which stops at the first error."""
        batch_size, timeout_ms = self._rng.choice(MIGRATE_OPTIONS)
        others = [node for node in self._cluster.primaries if node not in (source, target)]
        self._cluster.record("redis-cli --cluster reshard")
        for slot in slots:
            yield target, ("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
            yield source, ("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
            while keys := (yield source, ("CLUSTER", "GETKEYSINSLOT", slot, 1000)):
                batch = sorted(keys)[:batch_size]  # the node's order depends on Python's hash seed
                yield source, ("MIGRATE", *target.address, "", 0, timeout_ms, "KEYS", *batch)
            for node in (target, source, *others):
                if node is source and not source.view.myself.is_primary:
                    continue  # it has followed its last slot, and redis-cli ignores its error
                yield node, ("CLUSTER", "SETSLOT", slot, "NODE", target.id)

    # --- data --------------------------------------------------------------------------------------

    def save(self, nodes: Nodes) -> None:
        self._send(self._choose(_running(nodes)), "BGSAVE")

    def rewrite_aof(self, nodes: Nodes) -> None:
        self._send(self._choose(_running(nodes)), "BGREWRITEAOF")

    def turn_aof_on(self, nodes: Nodes) -> None:
        """Prefer a node that is saving, so that its first rewrite has to wait."""
        without_aof = [node for node in _running(nodes) if not node.server.config.appendonly]
        saving = [node for node in without_aof if node.server.arbiter.is_saving]
        self._send(self._choose(saving or without_aof), "CONFIG", "SET", "appendonly", "yes")

    def empty_shard(self, nodes: Nodes) -> None:
        """Let the clients delete and pop all keys of a shard."""
        node = self._choose([node for node in nodes if self._cluster.busy_slots_of(node)])
        self._cluster.record(f"clients empty the shard of {node}")
        self._workload.drain(self._cluster.busy_slots_of(node))


def _running(nodes: Nodes) -> list[Node]:
    return [node for node in nodes if node.is_alive]


def _primaries(nodes: Nodes) -> list[Node]:
    return [node for node in _running(nodes) if node.view.myself.is_primary]


def _replicas(nodes: Nodes) -> list[Node]:
    return [node for node in _running(nodes) if node.view.myself.is_replica]
