"""A failover does not give a shard the slots back that its primary has dropped.

How it arises: a replica misses a migration, and sees only that its primary has stopped claiming the slot. The
owner is down. If the slot has moved on meanwhile, neither that primary nor the voters may know the owner.
Why it matters: the replica would serve the slot without its keys, and its new epoch would beat the owner's.
The rule: a successor takes a dropped slot only if it has keys or a handoff for it. On every node, the others
have no owner from then on. Otherwise the replaced primary would keep its vote and its other replicas.
Why it ends: any claim wins a slot without an owner.
"""

from __future__ import annotations

from shoal.cluster.slot_sets import slots_of, without
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node


def has_any_to_take(context: Context, primary: Node) -> bool:
    """Whether our primary has slots that a successor may need. This counts no keys, so it is cheap."""
    claims_slots = bool(without(primary.slot_bits, context.view.unclaimed_bits))
    return claims_slots or (primary.owns_slots and not context.dataset.is_empty())


def leave_out(context: Context, primary: Node) -> None:
    """On a successor: unassign the slots that it must not take over from `primary`."""
    view = context.view
    dropped = primary.slot_bits & view.unclaimed_bits
    for handoff in view.handoffs.values():
        dropped = without(dropped, handoff.slots)
    for slot in slots_of(dropped):
        if context.dataset.count_keys_in_slot(slot):
            dropped = without(dropped, 1 << slot)
    view.unassign(dropped)


def were_left_out(context: Context, primary: Node, claimed: int) -> bool:
    """On a voter: whether a candidate claims only slots without an owner, and `primary` has a successor.

    Such a replica has missed the drop. It would become a second primary, with outdated copies of all keys.
    """
    view = context.view
    if not claimed or claimed & view.assigned_bits:
        return False
    owners = [node for node in view.nodes.values() if node.owns_slots and node is not primary]
    return any(node.is_in_shard_of(primary) for node in owners)


def left_behind(context: Context, claimant: Node, won: int) -> int:
    """Return the dropped slots of the primary that `claimant` replaces by winning all its other slots."""
    view = context.view
    if not view.unclaimed_bits:
        return 0
    left = 0
    for owner in view.others():
        if owner.slot_bits & won and owner.is_in_shard_of(claimant):
            remaining = without(owner.slot_bits, won)
            if not without(remaining, view.unclaimed_bits):
                left |= remaining
    return left
