"""Identical nodes behind one name.

fleet = Fleet(seed, 7, Layout(3, 1), appendonly=True)
fleet.form()
fleet.wipe(fleet.nodes[0])
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from typing import Any

from shoal.cluster.layout.planning.steps import LayoutPlan
from shoal.cluster.settings import Layout
from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PORT, Node

NAME = "shoal"
SECRET = "0123456789abcdef"
SETTLED_MS = 1200


class Fleet(Cluster):
    """The nodes are started, and get no command. `resolve` gives a node's answer for a name."""

    def __init__(self, seed: int, size: int, layout: Layout, **directives: Any) -> None:
        own = {"cluster_seeds": (f"{NAME}:{PORT}",), "cluster_layout": layout, "cluster_secret": (SECRET,)}
        super().__init__(seed, (), **(own | directives))
        self.resolve: Callable[[Node, str], Sequence[str]] = lambda node, name: self.hosts()
        self.after_turn: Callable[[Node], None] = lambda node: None
        self.violation = ""
        """A checker that runs inside a node sets this, because a node survives exceptions."""
        self._read_lines = 0
        self._hosts = (f"10.1.{number // 250}.{number % 250 + 1}" for number in count())
        for _ in range(size):
            self.add()

    def _form(self, slot_counts: Sequence[int]) -> None:
        """There is no operator."""

    def hosts(self) -> list[str]:
        """The running nodes, as the name of a Compose service gives them."""
        return [node.host for node in self.alive]

    def add(self, **directives: Any) -> Node:
        node = Node(self.network, self.rng, next(self._hosts), self.log, **(self._directives | directives))
        node.on_start = lambda node: self._look_up(node, node.process)
        node.after_turn = lambda node: self.after_turn(node)
        self.nodes.append(node)
        node.start()
        self.run_until(lambda: hasattr(node, "cluster") or not node.is_alive, f"{node} starts", every_ms=1)
        return node

    def restart(self, node: Node, *, moves: bool = False, **directives: Any) -> None:
        """Changed directives stay for later starts. With `moves`, the node gets a new address."""
        if node.is_alive:
            node.kill()
        if moves:
            node.name = node.host = next(self._hosts)
        node._directives.update(directives)
        node.start()

    def wipe(self, node: Node, *, moves: bool = False) -> None:
        """The node loses its volume, and starts again."""
        if node.is_alive:
            node.kill()
        node.storage.erase()
        self.restart(node, moves=moves)

    def run(self, duration_ms: int) -> None:
        super().run(duration_ms)
        if self.violation:
            raise Violation(self.violation)
        if errors := [line for line in self.log[self._read_lines :] if "internal error" in line]:
            raise Violation(errors[0])
        self._read_lines = len(self.log)

    def info(self, node: Node) -> dict[str, str]:
        """The fields of CLUSTER INFO."""
        return dict(line.split(":", 1) for line in self.ask(node, "CLUSTER", "INFO").splitlines())

    def have_met(self) -> bool:
        """Whether the running nodes have the same spec, and links to each other."""
        ids, specs = {node.id for node in self.alive}, {node.view.desired_state for node in self.alive}
        for node in self.alive:
            if not ids <= {peer.id for peer in node.view.nodes.values() if peer.connected or peer.is_myself}:
                return False
        return len(specs) == 1 and None not in specs

    def is_formed(self) -> bool:
        return self.have_met() and self.is_settled()

    def form(self) -> Fleet:
        self.run_until(self.is_formed, "the nodes form a cluster")
        return self

    def has_layout(self) -> bool:
        """Whether the members see nothing left to do, and know no node that is gone."""
        ids = {node.id for node in self.alive}
        return self.is_formed() and all(
            node.view.nodes.keys() == ids and node.cluster.machine.plan == LayoutPlan() for node in self.alive
        )

    def settle(self) -> Fleet:
        """A plan is renewed once in a tick, so it must last."""
        while True:
            self.run_until(self.has_layout, "the cluster has its layout", patience_ms=120_000)
            self.run(SETTLED_MS)
            if self.has_layout():
                return self

    def set_layout(self, layout: Layout) -> None:
        self.ask(self.alive[0], "CONFIG", "SET", "cluster-layout", str(layout))

    def slot_counts(self) -> list[int]:
        return sorted(node.view.myself.slot_count for node in self.alive if node.view.myself.owns_slots)

    def shape(self) -> list[int]:
        """The number of running nodes in each shard that has slots."""
        primaries = [node.view.myself.shard_primary.id for node in self.alive]
        return [primaries.count(node.id) for node in self.alive if node.view.myself.owns_slots]
