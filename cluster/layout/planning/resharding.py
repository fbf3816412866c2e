"""Moves slots until the cluster has as many shards as the layout.

How it arises: an operator changes the layout. But operators also move slots by hand, and add shards.
Why it matters: a planner that always wanted an even cluster would undo that work.
The rule: slots move only to carry out a change of the layout, and only into a new shard or out of one that
goes. A new shard gets an even share, from the largest shards. The slots of a drained one go to the smallest.
The spec lists the shards from before the change, so any node can tell which are new. A shard also counts
as new once its drain has begun, or it was empty. So it gets an even share if the layout keeps it after all.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.inventory import Group, Inventory
from shoal.cluster.plans import level, plan_moves
from shoal.cluster.slot_sets import bits_of, slots_of
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.layout_status import Action, Step

BATCH_SLOTS = 512
"""The slots of one migration. Their writes are buffered while they move, and a failure repeats them all."""


def shards_to_drain(inventory: Inventory) -> list[Group]:
    """Those with the most leaving nodes, then the new ones, then the smallest, which so stays the choice.

    A shard that has lost all its replicas comes before smaller ones, because it could not take their slots.
    """
    former = inventory.former_shards
    if former is None:
        return []

    def rank(shard: Group) -> tuple[int, bool, bool, int, str]:
        leaving = sum(member.status.is_leaving for member in shard.members)
        can_take_slots = bool(shard.replicas) or not shard.others
        return -leaving, shard.shard_id in former, can_take_slots, shard.slots.bit_count(), shard.shard_id

    return sorted(inventory.shards, key=rank)[: max(len(inventory.shards) - inventory.layout.shards, 0)]


def steps(inventory: Inventory, draining: Sequence[Group], newcomer: Group | None) -> Iterator[Step | str]:
    if inventory.former_shards is None:
        return
    if inventory.why_unsettled:
        yield inventory.why_unsettled
        return
    groups = {group.primary.id: group for group in inventory.shards}
    surplus = _surplus(inventory, inventory.former_shards, draining)
    if newcomer is not None and min(surplus.values()) >= 0:  # the last new shard is full
        groups[newcomer.primary.id] = newcomer
        surplus[newcomer.primary.id] = -(SLOT_COUNT // inventory.layout.shards)
    sources = {node: list(slots_of(group.slots)) for node, group in groups.items() if surplus[node] > 0}
    moves = plan_moves(sources, surplus)
    if not moves and len(inventory.shards) == inventory.layout.shards:
        yield Step(Action.FINISH)
    for move in moves:  # one that waits for a node must not hold up those that would free one
        source, target = groups[move.source], groups[move.target]
        if source.primary.status.failure:
            yield f"the last migration from {move.source} has failed: {source.primary.status.failure}"
        new_shard = source.shard_id if source in draining else target.shard_id if target is newcomer else ""
        step = Step(Action.MIGRATE, move.source, move.target, bits_of(move.slots[:BATCH_SLOTS]), new_shard)
        yield (
            _why_unready(inventory, source) or _why_unready(inventory, target) or _why_unsafe(target) or step
        )


def shards_that_would_evict(inventory: Inventory) -> list[Group]:
    """An estimate for the rest of the drain. It takes all slots that move to be of one size."""
    draining = shards_to_drain(inventory)
    if not (draining and inventory.covers_all_slots):
        return []
    surplus = _surplus(inventory, inventory.former_shards or (), draining)
    moving_bytes = sum(shard.primary.status.data_bytes for shard in draining)
    slot_bytes = moving_bytes / sum(shard.slots.bit_count() for shard in draining)

    def would_evict(shard: Group) -> bool:
        status, added_bytes = shard.primary.status, -surplus[shard.primary.id] * slot_bytes
        return added_bytes > 0 and 0 < status.evicts_above < status.data_bytes + added_bytes

    return list(filter(would_evict, inventory.shards))


def _surplus(inventory: Inventory, former: Sequence[str], draining: Sequence[Group]) -> dict[str, int]:
    """How many slots each shard has too many. Shards that do not exist yet have their share set aside."""
    share = SLOT_COUNT // inventory.layout.shards
    wanted = dict.fromkeys(draining, 0)
    kept = [shard for shard in inventory.shards if shard not in draining]
    new = [shard for shard in kept if shard.shard_id not in former and shard.slots.bit_count() < share]
    old = [shard for shard in kept if shard not in new]
    rest = SLOT_COUNT - share * (inventory.layout.shards - len(old))
    if not old:
        old, new, rest = new, [], rest + share * len(new)
    wanted |= dict.fromkeys(new, share)
    wanted |= zip(old, level([shard.slots.bit_count() for shard in old], rest), strict=True)
    return {shard.primary.id: shard.slots.bit_count() - wanted[shard] for shard in inventory.shards}


def _why_unsafe(target: Group) -> str:
    """A lost replica would miss the keys, and might return and take over if no other has them."""
    if target.others and not target.in_sync:
        return f"the shard of {target.primary.id} gets no slots until it has a replica again"
    return ""


def _why_unready(inventory: Inventory, group: Group) -> str:
    primary = group.primary
    if not primary.is_eligible:
        return f"{primary.id} {primary.status.why_ineligible}"
    if late := [replica for replica in group.replicas if not replica.status.has_copy]:
        return f"{late[0].id} {late[0].status.why_ineligible or 'is not in sync yet'}"
    if not group.slots and len(group.copies) < inventory.layout.replicas:
        return f"the shard of {primary.id} needs another node"
    misses_member = any(node.is_lost and group.relies_on(node) for node in group.others)
    if misses_member or len(group.in_sync) < inventory.durable_replicas:
        return f"{primary.id} has too few replicas to confirm a migration"
    return ""
