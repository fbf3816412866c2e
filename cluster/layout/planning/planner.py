"""The next step towards the layout, as a pure function of the inventory.

How it arises: nodes fail, arrive and leave, and the layout changes. There is no operator.
Why it matters: one node in charge would need an election, and would give orders on old news.
The rule: every node plans. A step names its actor, and only the actor takes it, on its own inventory. Equal
inventories give equal steps, so there is usually one actor. Two may waste work, but each step is safe alone:
slots move by atomic migration, roles by manual failover, and a copy goes only while others exist.
Why it ends: staffing fills a seat, removal takes away a node, and resizing moves slots in one direction.
Whatever two actors overdo is an extra replica, or a shard that the same rules then drain.

Each rule yields the steps that it could take now, and the reasons for which others must wait.
"""

from __future__ import annotations

from itertools import chain

from shoal.cluster.layout.inventory import NO_OWNER, Inventory
from shoal.cluster.layout.planning import decommission, placement, resharding, zone_spread
from shoal.cluster.settings import IF_GONE
from shoal.cluster.state.layout_status import LayoutPlan, Step


def plan(inventory: Inventory) -> LayoutPlan:
    draining = resharding.shards_to_drain(inventory)
    outcomes = list(
        chain(
            _lost_shards(inventory),
            zone_spread.replica_steps(inventory),
            placement.steps(inventory, draining),
            decommission.steps(inventory, draining),
            resharding.steps(inventory, draining, placement.next_shard(inventory)),
            zone_spread.primary_steps(inventory),
        )
    )
    step = next((each for each in outcomes if isinstance(each, Step)), None)
    obstacle = next((each for each in outcomes if isinstance(each, str)), "")
    return unless_paused(inventory, step, obstacle)


def unless_paused(inventory: Inventory, step: Step | None, obstacle: str = "") -> LayoutPlan:
    for group in inventory.groups:
        for member in group.members:
            if member.status.is_paused:
                return LayoutPlan(step, f"{member.id} has cluster-layout-paused yes", is_paused=True)
    return LayoutPlan(step, obstacle)


def _lost_shards(inventory: Inventory) -> list[str]:
    """Only a replica's election, an operator or recovery.py gives their slots away."""
    lost = [
        f"{shard.primary.id} has failed, and no replica has taken over its slots. {IF_GONE}"
        for shard in inventory.shards
        if shard.primary.is_lost
    ]
    return lost or ([] if inventory.covers_all_slots else [f"{NO_OWNER}. {IF_GONE}"])
