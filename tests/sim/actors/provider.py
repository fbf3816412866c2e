"""The operator of a cluster with a layout. It states wishes and provides machines, and repairs nothing."""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.settings import Layout
from tests.sim.actors.operator import Operator
from tests.sim.checkers.datasets import database_of, info_of, owns
from tests.sim.nodes.node import Node

if TYPE_CHECKING:
    from tests.sim.harness.world import World

MAX_NODES = 8
"""Pings grow with the square. A larger cluster gets no wish or fault that would add a node."""


def layout_of(node: Node) -> Layout:
    return node.server.config.cluster_layout


class Provider(Operator):
    def __init__(self, world: World, rng: Random) -> None:
        super().__init__(world, rng)
        self._paused: list[Node] = []

    @property
    def has_room(self) -> bool:
        return len(self._world.nodes) < MAX_NODES

    def change_layout(self, layout: Layout | None = None) -> None:
        if node := self._any_member():
            near = [each for each in self._options.layouts if abs(each.shards - layout_of(node).shards) < 2]
            layout = layout or self._rng.choice(near)
            self._wish(node, "CONFIG", "SET", "cluster-layout", str(layout))
            self._provide(layout.nodes)

    def retire(self) -> None:
        if self.has_room and (node := self._any_member()):
            self._wish(node, "CLUSTER", "LEAVE")
            self._provide(layout_of(node).nodes + 1)

    def pause_planner(self) -> None:
        if self._paused:
            self._wish(self._paused.pop(), "CONFIG", "SET", "cluster-layout-paused", "no")
        elif node := self._any_member():
            self._paused.append(node)
            self._wish(node, "CONFIG", "SET", "cluster-layout-paused", "yes")

    def _any_member(self) -> Node | None:
        return self._rng.choice([node for node in self._responsive() if len(node.view.nodes) > 1] or [None])

    def _wish(self, node: Node, *command: str) -> None:
        self._world.counts["wishes for the layout"] += 1
        self.scripts.send(node, *command)
        self._sabotage(self.members, round_trips=2 * self._options.tick_ms // self._options.max_delay_ms)

    def _provide(self, count: int) -> None:
        world = self._world
        staying = [
            node for node in world.nodes if node not in world.faults.kept_down and not node.view.is_leaving
        ]
        for _ in range(count - len(staying)):
            world.add_machine().start()

    def _movable_primaries(self) -> list[Node]:
        return [node for node in super()._movable_primaries() if node.view.myself.slot_count]

    def sometimes_fix(self) -> None:
        pass

    def supply(self, stopped_shards: Collection[list[Node]] = ()) -> None:
        """End all pauses, and start enough nodes. A shard needs its replicas until it is drained.

        `stopped_shards` has the working nodes of each shard that cannot serve. Such a shard releases no
        surplus replica, because any of them may have the last copy of a write.
        """
        needed = 0
        for node in self._responsive():
            if node.server.config.cluster_layout_paused:
                self.scripts.send(node, "CONFIG", "SET", "cluster-layout-paused", "no")
            if len(node.view.nodes) > 1:
                layout = layout_of(node)
                shard_size = 1 + layout.replicas
                held_back = sum(max(0, len(nodes) - shard_size) for nodes in stopped_shards)
                needed = max(needed, max(layout.shards, node.view.size) * shard_size + held_back)
        self._provide(needed)

    def _trim_outdated_slots(self) -> None:
        for slot in self.outdated_slots:
            for node in self._responsive():
                if (
                    node.view.myself.slot_count
                    and database_of(node).count_in_slot(slot)
                    and not owns(node, slot)
                ):
                    self._world.counts["outdated slots trimmed"] += 1
                    self.scripts.send(node, "TRIMSLOTS", "RANGES", 1, slot, slot)

    def tidy_up(self) -> None:
        """The manual leaves these to an operator: a lost last copy, a missed drain, and outdated keys."""
        self.supply()
        self._trim_outdated_slots()
        for node in self._responsive():
            replicas = {each.id for each in node.view.myself.replicas}
            if node.view.refuses_psync and replicas - {each.id for each in self._world.nodes}:
                self.scripts.send(node, "CONFIG", "SET", "cluster-allow-data-loss", "yes")
            is_kept_out = "stays out while it has keys" in info_of(node)["cluster_layout_obstacle"]
            shard = self._world.lineages.shard_of(node)
            if is_kept_out and not any(each.view.myself.slot_count for each in shard):
                self._world.counts["outdated primaries removed"] += 1
                self._world.scrap(node)
