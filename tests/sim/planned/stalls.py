"""Planned operations on slow machines: `python -m tests.sim --preset stalls`.

A stall pauses a node, or holds up the packets of one direction between nodes. It loses nothing, and is too
short to make a node time out. So it excuses no loss. Stalls begin around elections, starts and stops.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from tests.sim.nodes.node import Node
from tests.sim.planned.cluster import PlannedCluster
from tests.sim.planned.coverage import Pair
from tests.sim.planned.pending import PENDING
from tests.sim.planned.trial import Steps, Trial
from tests.sim.planned.workload import Workload

LONGEST_SHARE = 0.6
"""Of the node timeout. Overlapping stalls end within this time too, because their delays add up."""
RECOVERY_MS = 1000
"""After that, the nodes have this long to answer each other."""
TRIGGERS = {"election": 0.8, "paused_for_a_failover": 0.4, "returning_primary": 0.3, "shutdown": 0.1}
"""The chance of a stall when a node enters each of these pending states."""
RACES: list[Pair] = [
    ("start", "election"),
    ("restart_primary", "election"),
    ("restart_primary", "paused_for_a_failover"),
    ("restart_primary", "stopped_primary"),
]


class Stalls:
    def __init__(self, cluster: PlannedCluster, rng: Random, workload: Workload) -> None:
        self._cluster = cluster
        self._rng = rng
        self._workload = workload
        self._states: dict[Node, list[str]] = {}
        self.period_end_ms = 0
        """All stalls so far end by then."""

    def observe(self, node: Node) -> None:
        """Maybe begin a stall, now or a few packets later, if the node has entered one of the TRIGGERS."""
        cluster = self._cluster
        former = self._states.get(node, ())
        self._states[node] = [name for name in TRIGGERS if PENDING[name].holds(cluster, node)]
        for name in self._states[node]:
            if name not in former and self._rng.random() < TRIGGERS[name]:
                delay_ms = self._rng.choice([0, self._rng.randint(0, 4 * cluster.options.max_delay_ms)])
                cluster.scheduler.after(delay_ms, partial(self._stall_around, node))

    def _stall_around(self, node: Node) -> None:
        cluster = self._cluster
        now_ms = cluster.scheduler.now
        if now_ms >= self.period_end_ms + RECOVERY_MS:
            self.period_end_ms = now_ms + int(LONGEST_SHARE * cluster.options.node_timeout_ms)
        left_ms = self.period_end_ms - now_ms
        if left_ms <= 0:
            return
        duration_ms = self._rng.choice([left_ms, self._rng.randint(1, left_ms)])
        victim = self._rng.choice([node, node, self._rng.choice(cluster.shard_of(node) or [node])])
        end = self._rng.choice([self._pause, self._delay_output, self._delay_input])(victim, duration_ms)
        cluster.counts["stalls"] += 1
        cluster.scheduler.after(duration_ms, end)
        write = partial(self._workload.burst, cluster.busy_slots_of(node), 3)
        cluster.scheduler.after(duration_ms - self._rng.randint(0, duration_ms // 4), write)

    def _pause(self, node: Node, duration_ms: int) -> Callable[[], None]:
        if not node.is_alive or node.process.is_paused:
            return lambda: None
        self._cluster.record(f"({node} stalls for {duration_ms} ms)")
        node.pause()
        return node.process.resume

    def _delay_output(self, node: Node, duration_ms: int) -> Callable[[], None]:
        return self._delay([node], self._some_peers(node), duration_ms)

    def _delay_input(self, node: Node, duration_ms: int) -> Callable[[], None]:
        return self._delay(self._some_peers(node), [node], duration_ms)

    def _some_peers(self, node: Node) -> list[Node]:
        peers = [each for each in self._cluster.nodes if each is not node]
        return self._rng.sample(peers, self._rng.choice([len(peers), self._rng.randint(1, len(peers))]))

    def _delay(self, senders: list[Node], receivers: list[Node], duration_ms: int) -> Callable[[], None]:
        network = self._cluster.network
        self._cluster.record(f"(packets from {senders} to {receivers} wait for {duration_ms} ms)")
        cut = network.cut([node.host for node in senders], [node.host for node in receivers], one_way=True)
        return partial(network.heal, cut)


class StalledTrial(Trial):
    """Most of its episodes let a primary return while its failover is under way."""

    def __init__(self, seed: int, only: Sequence[str] = (), *, is_durable: bool = False) -> None:
        super().__init__(seed, only, is_durable=is_durable)
        self._risky_pairs = RACES
        self._stalls = Stalls(self.cluster, Random(f"{seed} stalls"), self._workload)

    def _run_episode(self, pair: Pair) -> Steps:
        self.cluster.after_change.append(self._stalls.observe)
        yield from super()._run_episode(pair)
        self.cluster.after_change.remove(self._stalls.observe)

    def _end(self) -> Steps:
        yield self._stalls.period_end_ms + RECOVERY_MS - self.cluster.scheduler.now
        yield from super()._end()
