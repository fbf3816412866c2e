"""One run: empty nodes start among faults. Then the faults end, and there must be one cluster.

No rule can keep two groups apart that never hear of each other. So a run has one of two kinds of name server.
One leaves out no machine, and then there may be enough nodes for two clusters. The other leaves out whatever
it likes, and then there are too few, even counting each lost volume as one more node.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from shoal.cluster.layout import discovery
from shoal.cluster.settings import Layout
from tests.sim.checkers import Violation
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.node import Node

LAYOUTS = (Layout(1, 2), Layout(3, 0), Layout(2, 1), Layout(3, 1), Layout(1, 1))
FAULTS_MS = 15_000
AFTERMATH_MS = 2500
"""How long the faults go on after a bootstrap."""
QUIET_MS = 3000
NOWHERE = "10.9.9.9"


class Trial:
    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.layout = layout = LAYOUTS[seed % len(LAYOUTS)]
        self.has_whole_names = rng.random() < 0.5
        extra = rng.choice((0, 1, layout.nodes) if self.has_whole_names else (0, 1, layout.nodes - 1))
        self.size = layout.nodes + extra
        self.volumes_to_lose = rng.randrange(3) if self.has_whole_names else min(1, layout.nodes - 1 - extra)
        self.scales_out = self.has_whole_names and self.size <= 3
        durable = {"cluster_durable_replicas": 1} if layout.replicas and rng.random() < 0.3 else {}
        has_aof = rng.random() < 0.5 or bool(durable)
        self.cluster = self.fleet = Fleet(
            seed, 0, layout, appendonly=has_aof, cluster_blacklist_ttl=3, **durable
        )
        self.fleet.network.max_delay_ms = rng.choice((4, 4, 60))
        self.fleet.resolve, self.fleet.after_turn = self._resolve, self._watch
        self.counts = self.fleet.counts
        self.is_faulty = True
        self._names: dict[Node, tuple[int, Sequence[str] | None]] = {}
        """Until when each node gets which wrong answer."""
        self._clusters: dict[Node, str] = {}
        """The cluster that each volume is a member of."""
        self._seen: dict[Node, object] = {}
        self._has_progressed: Node | None = None

    def run(self) -> None:
        fleet = self.fleet
        for _ in range(self.size):
            fleet.add(availability_zone=self.rng.choice("abc"))
        for node in self.rng.sample(fleet.nodes, self.rng.randrange(self.size)):
            self._stop(node)  # it is late
        if self.rng.random() < 0.5:
            self._split(fleet.nodes[0])
        self._run_with_faults()
        if self.scales_out:
            self._scale_out_behind_a_partition()
        self.is_faulty = False
        fleet.network.heal()
        for node in fleet.nodes:
            self._start(node)
        self._check_the_end()

    # Names

    def _resolve(self, node: Node, name: str) -> Sequence[str]:
        hosts, now = [each.host for each in self.fleet.nodes], self.fleet.scheduler.now
        until_ms, answer = self._names.get(node, (0, None))
        if now >= until_ms:
            some = [] if self.has_whole_names else self.rng.sample(hosts, self.rng.randrange(len(hosts) + 1))
            answer = self.rng.choice((None,) * 30 + ([], [*hosts, NOWHERE]) + (some,) * 30 * bool(some))
            self._names[node] = now + self.rng.randrange(4000), answer
        if answer is None or not self.is_faulty:
            return hosts
        return [*answer, *hosts] if answer and self.has_whole_names else answer

    # Faults

    def _run_with_faults(self) -> None:
        """A bootstrap takes milliseconds, so faults are often timed to follow a promise or a new member."""
        fleet, rng = self.fleet, self.rng
        faults = (self._stop, self._cut_power, self._wipe, self._isolate, self._split, self._pause)
        ends_ms, chance = fleet.scheduler.now + FAULTS_MS, rng.choice((0.05, 0.15, 0.4))
        while fleet.scheduler.now < ends_ms:
            self._has_progressed = None
            fleet.run(1)
            if self._clusters and not self.counts["bootstraps among faults"]:
                self.counts["bootstraps among faults"], ends_ms = 1, fleet.scheduler.now + AFTERMATH_MS
            victim = self._has_progressed if self._has_progressed and rng.random() < chance else None
            if victim is None and rng.random() < chance / 400:
                victim = rng.choice(fleet.nodes)
            if victim is not None and victim.is_responsive:
                rng.choice(faults)(victim)
                self.counts["faults"] += 1

    def _scale_out_behind_a_partition(self) -> None:
        """The new nodes are a majority, and enough for the layout."""
        fleet, old = self.fleet, [node.host for node in self.fleet.nodes]
        fleet.network.cut(old, [fleet.add().host for _ in range(self.size + 1)])
        fleet.run(2 * AFTERMATH_MS)

    def _later(self, action: Callable[[], None]) -> None:
        self.fleet.scheduler.after(self.rng.randrange(self.rng.choice((100, 2000, 5000))), action)

    def _start(self, node: Node) -> None:
        if not node.is_alive:
            self.fleet.restart(node, moves=self.rng.random() < 0.3)
        elif not node.is_responsive:
            node.resume()

    def _stop(self, node: Node, *, loses_power: bool = False) -> None:
        node.kill(loses_power=loses_power)
        self._later(partial(self._start, node))

    def _cut_power(self, node: Node) -> None:
        self._stop(node, loses_power=True)

    def _wipe(self, node: Node) -> None:
        self._stop(node)
        if self.counts["lost volumes"] < self.volumes_to_lose:
            self.counts["lost volumes"] += 1
            node.storage.erase()
            self._clusters.pop(node, None)

    def _pause(self, node: Node) -> None:
        node.pause()
        self._later(partial(self._start, node))

    def _isolate(self, node: Node) -> None:
        self._cut([node])

    def _split(self, node: Node) -> None:
        self._cut([node, *self.rng.sample(self.fleet.nodes, self.size // 2)][: (self.size + 1) // 2])

    def _cut(self, side: Sequence[Node]) -> None:
        network, others = self.fleet.network, [node.host for node in self.fleet.nodes if node not in side]
        cut = network.cut([node.host for node in side], others, one_way=self.rng.random() < 0.2)
        self._later(partial(network.heal, cut))

    # Checks

    def _watch(self, node: Node) -> None:
        view = node.view
        state = view.promises, view.desired_state
        if self._seen.setdefault(node, state) != state:
            self._seen[node], self._has_progressed = state, node
        if view.desired_state is not None and not discovery.is_alone(view):
            self._clusters[node] = view.desired_state.cluster_id
            if len(set(self._clusters.values())) > 1:
                self.fleet.violation = f"two clusters: {self._clusters}"

    def _check_the_end(self) -> None:
        fleet = self.fleet
        fleet.run_until(lambda: fleet.have_met() or self._misses_a_founder(), "all nodes are in one cluster")
        if not fleet.have_met():
            self.counts["resets by an operator"] += 1
            for node in fleet.nodes:
                fleet.ask(node, "CLUSTER", "RESET", "HARD")
        if self.counts["lost volumes"]:  # a shard or the majority may be gone
            fleet.run_until(fleet.have_met, "all nodes are in one cluster")
            return
        fleet.form()
        shape = fleet.shape()  # a founder that was replaced returns as an extra replica
        if len(shape) != self.layout.shards or min(shape) <= self.layout.replicas:
            raise Violation(f"the shards have {shape} nodes with cluster-layout {self.layout}")
        fleet.run(QUIET_MS)
        fleet.run_until(
            lambda: all(node.cluster.machine.is_quiescent for node in fleet.nodes), "the nodes rest"
        )

    def _misses_a_founder(self) -> bool:
        """One that has lost both its volume and its address cannot be told from one that is cut off."""
        obstacles = (node.cluster.machine.bootstrap_obstacle for node in self.fleet.nodes)
        is_claimed = all("may have bootstrapped a cluster" in obstacle for obstacle in obstacles)
        return is_claimed and self.counts["lost volumes"] > 0
