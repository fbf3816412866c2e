"""Checks that pauses, slow commands, packet loss and resets cause no failover among complete nodes.

A pause or a loss lasts up to 90 % of the node timeout, and a slow command up to twice the node timeout. They
follow one another, because two that overlap could add up to a real timeout. Resets happen throughout.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from shoal.cluster.bus.messages import Fail, FailoverAuthRequest
from shoal.cluster.effects import Send
from shoal.cluster.settings import max_busy_seconds
from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node

LONGEST_SHARE = 0.9
RECOVERY_MS = 250
"""Enough to reconnect in the next tick and to answer a ping."""


class Disturbances:
    """`run` raises Violation when any node declares a failure or requests votes."""

    def __init__(self, seed: int, node_timeout_ms: int, longest_share: float = LONGEST_SHARE) -> None:
        self._cluster = Cluster(seed, replicas=(1, 1, 2), cluster_node_timeout=node_timeout_ms)
        self._rng, self._network = self._cluster.rng, self._cluster.network
        self._node_timeout_ms, self._longest_ms = node_timeout_ms, int(longest_share * node_timeout_ms)
        self.counts: Counter[str] = Counter()
        self._accusers: list[Node] = []
        for node in self._cluster.nodes:
            node.before_step = self._watch

    def run(self, seconds: int) -> None:
        cluster = self._cluster
        kinds = {"pauses": self._pause, "slow commands": self._be_busy, "packet losses": self._lose_packets}
        end_ms = cluster.scheduler.now + 1000 * seconds
        while cluster.scheduler.now < end_ms:
            kind, node = self._rng.choice(list(kinds)), self._rng.choice(cluster.nodes)
            self.counts[kind] += 1
            kinds[kind](node)
            cluster.run(RECOVERY_MS)
            self._reset(self._rng.choice(cluster.nodes))
            cluster.run(RECOVERY_MS)
            if self._accusers:
                raise Violation(f"false failure: declared by {self._accusers[0]} during {kind} of {node}")
        cluster.run_until(cluster.is_settled, "the cluster is calm")

    def _watch(self, node: Node, step: object) -> None:
        if isinstance(step, Send) and isinstance(step.message, Fail | FailoverAuthRequest):
            self._accusers.append(node)

    def _pause(self, node: Node) -> None:
        node.pause()
        self._wait_and_maybe_reset(node)
        node.resume()

    def _lose_packets(self, node: Node) -> None:
        """TCP turns a loss into a delay, or into a reset."""
        others = [other.host for other in self._cluster.nodes if other is not node]
        sides = [[node.host], self._rng.sample(others, self._rng.randint(1, len(others)))]
        self._rng.shuffle(sides)
        self._network.cut(*sides, one_way=self._rng.random() < 0.5)
        self._wait_and_maybe_reset(node)
        self._network.heal()

    def _be_busy(self, node: Node) -> None:
        """The event loop stands still, and only the heartbeat runs."""
        heartbeat = node.process.runtime.cluster_driver._heartbeat
        interval = heartbeat.interval_seconds
        longest = min(2 * self._node_timeout_ms / 1000, max_busy_seconds(node.cluster.settings))
        node.pause()
        for beats in range(1, 1 + self._rng.randint(1, int(longest / interval))):
            self._cluster.run(int(1000 * interval))
            heartbeat.beat(beats * interval)
        node.resume()

    def _wait_and_maybe_reset(self, node: Node) -> None:
        duration_ms = self._rng.randint(1, self._longest_ms)
        if self._rng.random() < 0.5:
            self._cluster.scheduler.after(self._rng.randrange(duration_ms), lambda: self._reset(node))
        self._cluster.run(duration_ms)

    def _reset(self, node: Node) -> None:
        """Break all connections of the node at once, which is also the first sign of a crash."""
        self.counts["resets"] += 1
        for socket in self._network.sockets_of(node.host):
            socket.reset()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.false_failovers", description=__doc__)
    parser.add_argument("--seconds", type=int, default=3600, help="simulated")
    parser.add_argument("--node-timeout", type=int, default=15_000, help="in milliseconds")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    disturbances = Disturbances(options.seed, options.node_timeout)
    try:
        disturbances.run(options.seconds)
    except Violation as violation:
        print(violation)
        return 1
    counts = ", ".join(f"{count} {kind}" for kind, count in sorted(disturbances.counts.items()))
    print(f"No false failover in {options.seconds} simulated seconds with {counts}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
