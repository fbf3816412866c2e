"""Plans slot migrations until the cluster has as many shards as the layout.

How it arises: an operator changes the layout. But operators also move slots by hand, and add shards.
Why it matters: a planner that always rebalanced the cluster would undo that work.
The rule: slots move only to carry out a change of the layout, and only into a new shard or out of a draining
one. A new shard gets an even share, from the largest shards. The slots of a draining one go to the smallest.
The desired state lists the shards from before the change, so any node can tell which are new. A shard also
counts as new once its drain has begun, or it was empty. So it gets an even share if the layout keeps it after
all.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.planning.inventory import Group, Inventory
from shoal.cluster.layout.planning.steps import Action, Obstacle, Step
from shoal.cluster.plans import level, plan_moves
from shoal.cluster.slot_sets import bits_of, ranges_of
from shoal.cluster.slots import SLOT_COUNT

BATCH_SLOTS = 512
"""The most slots in one migration. Their writes are buffered meanwhile, and a failure repeats them all."""


def shards_to_drain(inventory: Inventory) -> list[Group]:
    """Choose the shards to remove, if the cluster has more than a changed layout asks for.

    In this order, prefer shards with more leaving nodes, new shards, shards that have lost all replicas and
    so could not receive slots, and small shards. Draining makes a shard smaller, so the choice is stable.
    """
    former = inventory.former_shards
    if former is None:
        return []

    def rank(shard: Group) -> tuple[int, bool, bool, int, str]:
        leaving = sum(member.status.is_leaving for member in shard.members)
        can_take_slots = bool(shard.replicas) or not shard.others
        return -leaving, shard.shard_id in former, can_take_slots, shard.slot_count, shard.shard_id

    excess = max(len(inventory.shards) - inventory.layout.shards, 0)
    return sorted(inventory.shards, key=rank)[:excess]


def steps(
    inventory: Inventory, draining: Sequence[Group], next_shard: Group | None
) -> Iterator[Step | Obstacle]:
    """Plan the migrations that remain, or else the end of the resharding.

    `next_shard` is an empty group that gets slots once all existing shards have their share.
    """
    if not inventory.is_resharding:
        return
    if inventory.why_unsettled:
        yield inventory.why_unsettled
        return
    groups = {group.primary.id: group for group in inventory.shards}
    surplus = _surplus_slots(inventory, draining)
    if next_shard is not None and min(surplus.values()) >= 0:
        groups[next_shard.primary.id] = next_shard
        surplus[next_shard.primary.id] = -(SLOT_COUNT // inventory.layout.shards)
    sources = {node: _slot_list(group) for node, group in groups.items() if surplus[node] > 0}
    moves = plan_moves(sources, surplus)
    if not moves and len(inventory.shards) == inventory.layout.shards:
        yield Step(Action.FINISH)
    for move in moves:  # a move that waits for a node must not block those that would free one
        source = groups[move.source]
        target = groups[move.target]
        if source.primary.status.failure:
            yield f"the last migration from {move.source} has failed: {source.primary.status.failure}"
        if obstacle := _why_blocked(inventory, source, target):
            yield obstacle
            continue
        new_shard = ""
        if source in draining:
            new_shard = source.shard_id
        elif target is next_shard:
            new_shard = target.shard_id
        yield Step(Action.MIGRATE, move.source, move.target, bits_of(move.slots[:BATCH_SLOTS]), new_shard)


def _slot_list(group: Group) -> list[int]:
    slots: list[int] = []
    for first, last in ranges_of(group.slots):
        slots += range(first, last + 1)
    return slots


def shards_that_would_evict(inventory: Inventory) -> list[Group]:
    """Estimate which shards the rest of the drain pushes over `maxmemory`, assuming slots of equal size."""
    if not any(shard.primary.status.evicts_above for shard in inventory.shards):
        return []
    draining = shards_to_drain(inventory)
    if not (draining and inventory.covers_all_slots):
        return []
    surplus = _surplus_slots(inventory, draining)
    moving_bytes = sum(shard.primary.status.data_bytes for shard in draining)
    bytes_per_slot = moving_bytes / sum(shard.slot_count for shard in draining)

    def would_evict(shard: Group) -> bool:
        status = shard.primary.status
        added_bytes = -surplus[shard.primary.id] * bytes_per_slot
        return added_bytes > 0 and 0 < status.evicts_above < status.data_bytes + added_bytes

    return [shard for shard in inventory.shards if would_evict(shard)]


def _surplus_slots(inventory: Inventory, draining: Sequence[Group]) -> dict[str, int]:
    """Return how many slots each shard should give away, by primary ID. Negative means that it needs more.

    An even share is reserved for each new shard, even if it does not exist yet. The others divide the rest.
    """
    former = inventory.former_shards
    assert former is not None, "slots move only during resharding"
    share = SLOT_COUNT // inventory.layout.shards
    kept = [shard for shard in inventory.shards if shard not in draining]
    filling = [shard for shard in kept if shard.shard_id not in former and shard.slot_count < share]
    if filling == kept:  # some shard has to take the remainder of the division
        filling = []
    established = [shard for shard in kept if shard not in filling]
    rest = SLOT_COUNT - share * (inventory.layout.shards - len(established))

    desired = dict.fromkeys(draining, 0) | dict.fromkeys(filling, share)
    desired |= zip(established, level([shard.slot_count for shard in established], rest), strict=True)
    return {shard.primary.id: shard.slot_count - desired[shard] for shard in inventory.shards}


def _why_blocked(inventory: Inventory, source: Group, target: Group) -> Obstacle:
    """Explain why no migration may start between the two groups. Empty if one may."""
    if obstacle := _why_unready(inventory, source) or _why_unready(inventory, target):
        return obstacle
    if target.others and not target.in_sync:
        # A lost replica would miss the keys, and might return and take over if no other has them.
        return f"the shard of {target.primary.id} gets no slots until it has a replica again"
    return ""


def _why_unready(inventory: Inventory, group: Group) -> Obstacle:
    """Explain why the group can be neither the source nor the target of a migration. Empty if it can."""
    primary = group.primary
    if not primary.is_eligible:
        return f"{primary.id} {primary.status.why_ineligible}"
    for replica in group.replicas:
        if not replica.status.has_copy:
            return f"{replica.id} {replica.status.why_ineligible or 'is not in sync yet'}"
    if not group.slots and len(group.staying_in_sync) < inventory.layout.replicas:
        return f"the shard of {primary.id} needs another node"
    needs_absent_node = any(group.relies_on(node) for node in group.others if node not in group.replicas)
    if needs_absent_node or len(group.in_sync) < inventory.durable_replicas:
        return f"{primary.id} has too few replicas to confirm a migration"
    return ""
