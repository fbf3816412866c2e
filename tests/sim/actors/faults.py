"""Faults of processes, machines, the network and disks. Each strikes while requests are in flight."""

from __future__ import annotations

import errno
from collections import defaultdict
from collections.abc import Callable, Iterable
from copy import deepcopy
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.slot_owners.handoffs import slots_in_stages
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE
from tests.sim.checkers import Violation
from tests.sim.clones.clone import WatchedClone
from tests.sim.nodes.node import BUS_PORT, PORT, Node
from tests.sim.nodes.storage import LATENCY_MS, File

if TYPE_CHECKING:
    from tests.sim.harness.world import World

MAX_STEPS = 8
SLOW_FACTOR = 20
MOVE_SHARE = 0.15


class Faults:
    """Each public method that takes a node is a kind of fault. Only those that take effect are counted."""

    def __init__(self, world: World, rng: Random) -> None:
        self._world, self._rng, self._network = world, rng, world.network
        self._timeout_ms = world.options.node_timeout_ms
        self._repairs: list[Callable[[], None]] = []
        self._countdowns: dict[tuple[Node, str], int] = {}
        self.troubled_disks: set[Node] = set()
        """The nodes whose disk has ever been full or slow."""
        self.kept_down: set[Node] = set()
        """The nodes that nothing restarts."""
        self._late: defaultdict[Node, list[Callable[[], None]]] = defaultdict(list)
        """By sender, the repairs that deliver its late packets."""
        self._clone: WatchedClone | None = None

    def begin(self) -> None:
        self._world.repeat(self._rng, self._world.options.fault_every_ms, self._choose_victim)

    def end(self) -> None:
        """Undo all faults, and resume or restart every process that is not kept down."""
        self._world.note("the faults end")
        self._world.has_faults = False
        self._countdowns.clear()
        for node in self.troubled_disks:
            node.storage.free_bytes = None  # before the restarts, which must succeed now
        while self._repairs:
            self._repairs.pop()()
        self._world.clients.stop()

    def _choose_victim(self) -> None:
        node = self._rng.choice(self._world.nodes)
        self.strike_soon((self._rng.random() < 0.4 and self._world.source_of(node)) or node)

    def strike_soon(self, node: Node, kind: str = "") -> None:
        def strike() -> None:
            if self._world.has_faults and node.is_alive:
                getattr(self, kind or self._rng.choice(self._world.options.faults))(node)

        self._world.clients.burst()
        self._world.scheduler.after(self._rng.randint(0, 2 * self._network.max_delay_ms), strike)

    def _record(self, kind: str, *details: object) -> None:
        self._world.counts[f"fault: {kind.replace('_', ' ')}"] += 1
        self._world.note(" ".join(map(str, ("fault:", kind, *details))))

    def _repair_later(self, repair: Callable[[], None]) -> None:
        longest_ms = self._rng.choice([100, self._timeout_ms, 3 * self._timeout_ms, 3 * self._timeout_ms])
        self._repairs.append(repair)
        self._world.scheduler.after(self._rng.randint(5, longest_ms), partial(self._repair, repair))

    def _repair(self, repair: Callable[[], None]) -> None:
        if repair in self._repairs:
            self._repairs.remove(repair)
            self._world.clients.burst()
            repair()

    # --- processes and machines --------------------------------------------------------------------

    def restart_later(self, node: Node) -> None:
        if node not in self.kept_down:
            self._repair_later(lambda: node in self.kept_down or node.is_alive or self.restart(node))

    def restart(self, node: Node) -> None:
        """Start a dead node. If its disk is still full, it may exit again."""
        self._countdowns = {key: left for key, left in self._countdowns.items() if key[0] is not node}
        if self._world.options.layout and self._rng.random() < MOVE_SHARE:
            self._world.move(node)
        node.start()

    def _kill(self, node: Node, kind: str, *, loses_power: bool) -> None:
        if node.is_alive and self._world.loss_budget.allows_kill(node, loses_power=loses_power):
            self._record(kind, node)
            node.kill(loses_power=loses_power)

    def kill(self, node: Node) -> None:
        self._kill(node, "kill", loses_power=False)

    def power_failure(self, node: Node) -> None:
        self._kill(node, "power_failure", loses_power=True)

    def absence(self, node: Node) -> None:
        """A machine stays off beyond the ban, or until the run ends. A new one may take its place."""

        def come_back() -> None:
            if world.has_faults:
                self.kept_down.remove(node)
                self.restart(node)

        world = self._world
        if world.operator.has_room and len(self.kept_down.intersection(world.nodes)) < 2:
            self._kill(node, "absence", loses_power=self._rng.random() < 0.5)
            if not node.is_alive:
                self.kept_down.add(node)
                self.replace(node)
                world.scheduler.after(self._rng.randint(3, 12) * self._timeout_ms, come_back)

    def replace(self, node: Node) -> None:
        """To the others, an empty node at the address of a dead one is that node without its volume."""
        new = self._world.add_machine()
        if self._rng.random() < 0.6:
            self._record("reused_address", node, new)
            host = node.host
            self._world.move(node)
            self._world.move(new, host)
        new.start()

    def clone(self, node: Node) -> None:
        """A copy of its files starts with another secret. If the node dies, the copy gets its address."""
        if self._clone is not None and self._clone.remove in self._repairs:
            return
        if self._rng.random() < 0.5:
            self._kill(node, "kill", loses_power=self._rng.random() < 0.5)
        host = "10.9.0.0" if node.is_alive else node.host
        if not node.is_alive:
            self._world.move(node)
        self._record("clone", node, host)
        self._clone = WatchedClone(self._world, node, host)
        self._repair_later(self._clone.remove)

    def shard_outage(self, node: Node) -> None:
        loses_power = self._rng.random() < 0.5
        for member in self._world.lineages.shard_of(node):
            self._kill(member, "shard_outage", loses_power=loses_power)

    def torn_turn(self, node: Node) -> None:
        """The process will die between two of its next effects or replies."""
        self._countdowns[node, "torn_turn"] = self._rng.randint(0, MAX_STEPS)
        self._world.clients.burst()

    def torn_save(self, node: Node) -> None:
        """The process will die between two of its next writes, fsyncs and renames."""
        self._countdowns[node, "torn_save"] = self._rng.randint(0, 2 * MAX_STEPS)
        self._world.clients.burst()
        if self._rng.random() < 0.5:
            self._world.operator.save(node)

    def before_step(self, node: Node) -> None:
        if self._countdowns:
            self._count_down(node, "torn_turn")

    def before_disk_change(self, node: Node, operation: str) -> None:
        self._count_down(node, "torn_save")

    def _count_down(self, node: Node, kind: str) -> None:
        left = self._countdowns.pop((node, kind), None)
        if left:
            self._countdowns[node, kind] = left - 1
        elif left == 0:
            self._kill(node, kind, loses_power=self._rng.random() < 0.6)

    def shutdown(self, node: Node) -> None:
        if self._world.loss_budget.reserve(node):
            self._record("shutdown", node)
            node.terminate()

    def pause(self, node: Node) -> None:
        if node.is_responsive:
            self._record("pause", node)
            node.pause()
            self._repair_later(node.process.resume)

    # --- the network -------------------------------------------------------------------------------

    def _cut(
        self, kind: str, some: list[Node], others: Iterable[Node], port: int | None = None
    ) -> Callable[[], None]:
        hosts = [node.host for node in some], [node.host for node in others if node not in some]
        self._record(kind, *hosts)
        heal = partial(self._network.heal, self._network.cut(*hosts, port, one_way=kind == "one_way_cut"))
        self._repair_later(heal)
        return heal

    def partition(self, node: Node) -> None:
        nodes = self._world.nodes
        self._cut("partition", [node, *self._rng.sample(nodes, self._rng.randint(1, len(nodes) // 2))], nodes)

    def isolation(self, node: Node) -> None:
        """The node must stop serving one node timeout after its next pings."""

        def check() -> None:
            is_undisturbed = node.process is process and pauses == self._world.counts["fault: pause"]
            is_undisturbed &= addresses == len(self._world.by_host)  # a cut spares new addresses
            if heal in self._repairs and is_undisturbed and node.is_responsive and _serves_with_others(node):
                raise Violation(f"{node} is cut off and still serves after {limit_ms} ms")

        heal, addresses = self._cut("isolation", [node], self._world.nodes), len(self._world.by_host)
        process, pauses = node.process, self._world.counts["fault: pause"]
        options, ping_ms = (
            self._world.options,
            node.server.config.cluster_ping_interval or self._timeout_ms // 2,
        )
        limit_ms = ping_ms + self._timeout_ms + 2 * (options.tick_ms + options.clock_skew_ms)
        if node.is_responsive:
            self._world.scheduler.after(limit_ms, check)

    def one_way_cut(self, node: Node) -> None:
        most = [other for other in self._world.nodes if other is not node and self._rng.random() < 0.8]
        self._cut("one_way_cut", *self._rng.sample([[node], most], 2))

    def stalled_replication(self, node: Node) -> None:
        """The bus works, but replication and migration stall. Often, the primary suffers a fault next."""
        self._cut("stalled_replication", [node], self._world.nodes, PORT)
        if self._rng.random() < 0.5:
            self.strike_soon(self._world.source_of(node) or node)

    def late_packets(self, node: Node) -> None:
        """Some bus links hold up what the node sends. New links work. Often, its primary fails next."""
        links = [each for each in self._network.sockets_of(node.host) if each.port == BUS_PORT]
        late = [each for each in links if self._rng.random() < 0.4]
        self._record("late_packets", node, [each.peer.host for each in late])
        for socket in late:
            socket.is_late = True
        self._repairs.append(partial(self._network.deliver_late, late))
        self._late[node].append(self._repairs[-1])
        if self._rng.random() < 0.7:
            strike = partial(self.strike_soon, self._world.source_of(node) or node)
            self._world.scheduler.after(self._rng.randrange(self._timeout_ms), strike)

    def deliver_late_packets(self, node: Node) -> None:
        """The node has ended or changed its role. Its late packets arrive soon, or after the next change."""
        if self._late[node] and self._rng.random() < 0.7:
            delay_ms = self._rng.randint(
                0, self._rng.choice([4 * self._network.max_delay_ms, self._timeout_ms])
            )
            self._world.scheduler.after(delay_ms, partial(self._repair, self._late[node].pop()))

    def connection_reset(self, node: Node) -> None:
        self._record("connection_reset", node)
        for socket in self._network.sockets_of(node.host):
            if self._rng.random() < 0.5:
                socket.reset()

    def proxy_restart(self, node: Node) -> None:
        """The node runs on but seems to have exited. If that gets it replaced, it must not serve again."""

        def start_proxy() -> None:
            self._network.start_proxy(host)
            if node.host != host:
                return  # it has restarted at an address where its peers can reach it, and elect it
            if node in self._world.alive:
                self._world.report_regained_proxy(node)
            is_replaced = any(
                each.node is not node and each.lineage == lineages.of(node)
                for each in lineages.tenures[tenures:]
            )
            if is_replaced and node.is_responsive and _risks_early_failover(node):
                raise Violation(f"{node} was replaced behind its proxy and still serves")

        if not self._network.has_proxy(host := node.host):
            return
        self._record("proxy_restart", node)
        lineages = self._world.lineages
        tenures = len(lineages.tenures)
        self._network.stop_proxy(node.host)
        self._world.report_lost_proxy(node)
        self._repair_later(start_proxy)

    def slow_network(self, node: Node) -> None:
        self._record("slow_network")
        usual_ms = self._world.options.max_delay_ms
        self._network.max_delay_ms = max(SLOW_FACTOR * usual_ms, self._timeout_ms // 10)
        self._repair_later(partial(setattr, self._network, "max_delay_ms", usual_ms))

    # --- disks -------------------------------------------------------------------------------------

    def lost_files(self, node: Node, old: dict[str, File] | None = None) -> None:
        """Only nodes.conf survives. With an old one, the node would vouch for old data and vote twice."""
        if node.is_alive and self._world.loss_budget.allows_loss(node):
            self._kill(node, "old_files" if old else "lost_files", loses_power=True)
            self._world.erase(node, keeps_identity=True)
            node.storage.files = (old or {}) | node.storage.files
            node.storage.write_back()

    def old_files(self, node: Node) -> None:
        """The data files are copied, and later put back. An AOF that lacks only one second may deceive."""

        def put_back() -> None:
            is_undisturbed = pauses == world.counts["fault: pause"] and not node.cluster.save_error
            kept = node.view.myself.shard_primary.slot_bits & ~slots_in_stages(node.view, *PAUSED_ON_SOURCE)
            is_undisturbed &= bool(kept)  # a drained node leaves old keys to an operator
            if world.has_faults and node.process is process and node.is_responsive and is_undisturbed:
                node.storage.write_back()  # or nodes.conf could go back to the same age
                self.lost_files(node, old)

        def wait_until_outdated() -> None:
            if node.server.replication.stream.marker != marker:
                world.scheduler.after(1000 + 2 * world.options.tick_ms, put_back)

        world, old, marker = self._world, deepcopy(node.storage.files), node.server.replication.stream.marker
        process, pauses = node.process, world.counts["fault: pause"]
        if node.is_responsive:
            world.clients.burst()
            world.scheduler.after(world.options.tick_ms, wait_until_outdated)

    def full_disk(self, node: Node) -> None:
        """With `appendfsync always`, the process exits at its next write."""
        if node.server.aof.syncs_always and not self._world.loss_budget.reserve(node):
            return
        self._record("full_disk", node)
        self.troubled_disks.add(node)
        node.storage.free_bytes = self._rng.randrange(500)
        node.storage.has_hard_links = node.storage.free_bytes % 2 == 0
        self._repair_later(partial(setattr, node.storage, "free_bytes", None))

    def slow_disk(self, node: Node) -> None:
        """This delays background work. A slow fsync on the main thread is the same as a pause."""
        self._record("slow_disk", node)
        self.troubled_disks.add(node)
        node.storage.latency_ms = self._rng.randint(50, 3000 + self._timeout_ms)
        self._repair_later(partial(setattr, node.storage, "latency_ms", LATENCY_MS))

    def broken_nodes_conf(self, node: Node) -> None:
        """Up to three nodes cannot save the file, because nodes may share a disk."""
        nodes = [node, *self._rng.sample(self._world.nodes, self._rng.randint(0, 2))]
        self._record("broken_nodes_conf", nodes)
        for each in nodes:
            each.nodes_conf.error = OSError(errno.EIO, "Input/output error")
            self._repair_later(partial(self._repair_nodes_conf, each))

    def _repair_nodes_conf(self, node: Node) -> None:
        """Sometimes the node is restarted before it has tried again."""
        node.nodes_conf.error = None
        if node.cluster.save_error and self._rng.random() < 0.4:
            self.kill(node)


def _serves_with_others(node: Node) -> bool:
    return node.server.gates.cluster_ok and len(node.view.voter_ids) > 1


def _risks_early_failover(node: Node) -> bool:
    me, server = node.view.myself, node.server
    is_replaceable = me.owns_slots and bool(me.replicas) and len(node.view.voter_ids) > 2
    return server.gates.cluster_ok and is_replaceable and server.config.cluster_fast_failover != "no"
