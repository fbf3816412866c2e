"""Computes the next step towards the layout, as a pure function of the inventory.

How it arises: nodes fail, arrive and leave, and the layout changes. There is no operator.
Why it matters: a single controller would need a leader election, and would give orders from stale state.
The rule: every node plans. A step names its actor, and only the actor applies it, from its own inventory.
Equal inventories give equal steps, so there is usually one actor. Two may waste work, but each step is safe
alone: slots move by atomic migration, roles by manual failover, and a copy goes only while others exist.
Why it ends: placement adds a missing replica, decommissioning removes a node, and resharding moves slots in
one direction. If two actors overshoot, the result is a surplus replica, or a shard that is then drained.
"""

from __future__ import annotations

from shoal.cluster.layout.planning import decommission, placement, resharding, zone_spread
from shoal.cluster.layout.planning.inventory import NO_OWNER, Inventory
from shoal.cluster.layout.planning.steps import LayoutPlan, Obstacle, Step
from shoal.cluster.settings import IF_GONE


def plan(inventory: Inventory) -> LayoutPlan:
    """Run the rules in the order of their priority, and return the first step and the first obstacle."""
    draining = resharding.shards_to_drain(inventory)
    outcomes: list[Step | Obstacle] = [
        *_lost_shards(inventory),
        *zone_spread.replica_steps(inventory),
        *placement.steps(inventory, draining),
        *decommission.steps(inventory, draining),
        *resharding.steps(inventory, draining, placement.next_shard(inventory)),
        *zone_spread.primary_steps(inventory),
    ]
    step = next((each for each in outcomes if isinstance(each, Step)), None)
    obstacle = next((each for each in outcomes if isinstance(each, Obstacle)), "")
    return unless_paused(inventory, step, obstacle)


def unless_paused(inventory: Inventory, step: Step | None, obstacle: Obstacle = "") -> LayoutPlan:
    """Build a plan with this step. It is paused if any node has `cluster-layout-paused`."""
    for group in inventory.groups:
        for member in group.members:
            if member.status.is_paused:
                return LayoutPlan(step, f"{member.id} has cluster-layout-paused yes", is_paused=True)
    return LayoutPlan(step, obstacle)


def _lost_shards(inventory: Inventory) -> list[Obstacle]:
    """Report slots without a live owner. Only an election, an operator or recovery.py reassigns them."""
    obstacles = [
        f"{shard.primary.id} has failed, and no replica has taken over its slots. {IF_GONE}"
        for shard in inventory.shards
        if shard.primary.is_lost
    ]
    if not obstacles and not inventory.covers_all_slots:
        return [f"{NO_OWNER}. {IF_GONE}"]
    return obstacles
