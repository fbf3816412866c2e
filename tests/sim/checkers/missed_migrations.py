"""Tells the operator which stray keys are outdated because a node has missed their migration.

A node is down while a slot leaves its shard, and takes over before it has synced. To its peers, a node whose
proxy has stopped is down too. It then has the slot's old keys.
The manual leaves those to an operator, who then trims that slot wherever it has stray keys.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from tests.sim.checkers import Checker
from tests.sim.checkers.datasets import database_of, owns
from tests.sim.nodes.node import Ending, Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World


class MissedMigrations(Checker):
    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._slots_at_end: dict[Node, int] = {}
        """The slots of each node's shard when its last process ended, or its proxy stopped."""
        self._missed: defaultdict[Node, set[int]] = defaultdict(set)
        """Those that another shard owned at a start of the node, until it syncs."""

    def ended(self, node: Node, ending: Ending) -> None:
        self._slots_at_end[node] = node.view.myself.shard_primary.slot_bits

    def lost_proxy(self, node: Node) -> None:
        if node.view.myself.is_replica:
            self._slots_at_end[node] = node.view.myself.shard_primary.slot_bits

    def regained_proxy(self, node: Node) -> None:
        self.started(node)

    def started(self, node: Node) -> None:
        lineages = self.world.lineages
        former_slots = self._slots_at_end.pop(node, 0)
        others = [other for other in self.world.alive if other in lineages.open_tenures]
        foreign = [other for other in others if lineages.of(other) != lineages.of(node)]
        for slot in database_of(node).occupied_slots():
            if former_slots >> slot & 1 and any(owns(other, slot) for other in foreign):
                self._missed[node].add(slot)

    def synced(self, node: Node, source: Node) -> None:
        self._missed.pop(node, None)

    def promoted(self, node: Node) -> None:
        self.world.operator.outdated_slots += sorted(self._missed.pop(node, ()))
