"""The planner's steps, applied to plain lists, end with an even spread over the zones."""

from __future__ import annotations

from collections import Counter
from random import Random

import pytest

from shoal.cluster.layout.planning.inventory import Group, Inventory, Member
from shoal.cluster.layout.planning.planner import plan
from shoal.cluster.layout.planning.steps import Action
from shoal.cluster.plans import even_ranges
from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import ranges_to_bits
from shoal.cluster.state.layout_status import NodeStatus

TRIALS = 150


class Model:
    """A node's id ends with its zone. Each shard's primary is its first node."""

    def __init__(self, rng: Random, layout: Layout, zones: list[str], **options) -> None:
        self.layout, self.options, size = layout, options, 1 + layout.replicas
        nodes = [f"{rng.random()}{zone}" for zone in rng.sample(zones, len(zones))]
        self.shards = [nodes[at : at + size] for at in range(0, layout.nodes, size)]
        self.spares, self.pinned = nodes[layout.nodes :], set()
        self.fewest_left = size
        """The fewest nodes that a release has left in a shard."""

    def _group(self, nodes: list[str], slots: int) -> Group:
        head, *others = (
            Member(node, NodeStatus(nodes[0], node[-1], has_copy=True, may_move=node not in self.pinned))
            for node in nodes
        )
        return Group(head.id, slots, head, tuple(sorted(others)))

    def settle(self) -> None:
        slots = [ranges_to_bits([each]) for each in even_ranges(self.layout.shards)]
        for _ in range(100):
            groups = [*map(self._group, self.shards, slots), *(self._group([n], 0) for n in self.spares)]
            if (step := plan(Inventory(self.layout, tuple(sorted(groups)), **self.options)).step) is None:
                return
            member = step.other if step.action is Action.REPLICATE else step.actor
            (shard,) = (each for each in self.shards if member in each)
            if step.action is Action.REPLICATE:
                self.spares.remove(step.actor)
                shard.append(step.actor)
            elif step.action is Action.RELEASE:
                assert step.actor not in self.pinned
                shard.remove(step.actor)
                self.spares.append(step.actor)
                self.fewest_left = min(self.fewest_left, len(shard))
            else:
                shard.sort(key=step.other.__ne__)
        pytest.fail(f"the steps do not end: {self.layout} {self.shards} {self.spares} {self.options}")


@pytest.mark.slow
def test_the_steps_end_and_leave_enough_copies():
    for rng in map(Random, range(4 * TRIALS)):
        layout = Layout(rng.randint(1, 6), rng.randint(1, 4))
        zones = rng.choices("abcd"[: rng.randint(2, 4)], k=layout.nodes + rng.choice([-1, 0, 0, 0, 1, 2]))
        durable, allows = rng.randint(0, layout.replicas), rng.random() < 0.5
        model = Model(rng, layout, zones, durable_replicas=durable, allows_data_loss=allows)
        model.pinned = {node for shard in model.shards for node in shard if rng.random() < 0.1}
        model.settle()
        assert model.fewest_left > max(durable, not allows)


@pytest.mark.slow
@pytest.mark.parametrize("means", ["a spare", "a replacement", "a second replica", "the directive"])
def test_any_placement_in_three_even_zones_is_spread(means):
    for rng in map(Random, range(TRIALS)):
        layout = Layout(rng.randint(2, 7), 2 if means == "a second replica" else 1)
        zones = list("abc" * 8)[: layout.nodes + (means == "a spare")]
        model = Model(rng, layout, zones, allows_data_loss=means == "the directive")
        if means == "a replacement":
            model.spares.append(model.shards[0].pop())
        model.settle()
        assert all(len({node[-1] for node in shard}) > layout.replicas for shard in model.shards)
        most = max(Counter(shard[0][-1] for shard in model.shards).values())
        assert 2 * most < layout.shards or (layout.shards in (2, 4) and most <= 2)
