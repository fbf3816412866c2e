"""Forgets the nodes that are lost, and those that were sent CLUSTER LEAVE.

How it arises: a node does not return, or an operator wants it gone.
Why it matters: it may have the last copy of some writes. And the source of a migration resumes when the
target's whole shard is forgotten, although that may have served the slots since.
The rule:
- A node of a shard is forgotten once the primary answers, and has all its replicas without that node.
- A primary without slots is forgotten only while every slot has an owner that answers, and no migration runs.
  If it is lost, we may never have heard which shard it was in. So all shards must have their replicas.
- In durable mode, a primary may need the lost node to confirm writes. That node could then take over alone.
  So it stays until the cluster record has barred it. While nodes of Shoal 0.3 keep a cluster from having that
  record, its volume must seem gone instead: a new node is in its place.
Forgetting deletes nothing, and a lost node may still come back (see rejoin.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.inventory import NO_STATUS, Group, Inventory, Member
from shoal.cluster.state.layout_status import Action, Step


def steps(inventory: Inventory, draining: Sequence[Group]) -> Iterator[Step | str]:
    """The nodes of a shard that is drained leave afterwards, and need no replacement."""
    for group in inventory.groups:
        for node in group.members:
            if node.is_lost or (node.status.is_leaving and group not in draining):
                yield _remove(inventory, group, node, is_drained=group in draining)


def _remove(inventory: Inventory, group: Group, node: Member, *, is_drained: bool) -> Step | str:
    primary = group.primary
    if (node is primary or primary.status is NO_STATUS) and inventory.why_unsettled:
        return inventory.why_unsettled
    if node is primary and group.slots:
        return _hand_over(group)
    if node.status.has_stray_keys:
        return f"{node.id} cannot leave, because it has keys"
    if node is primary and group.replicas:
        idle = [replica for replica in group.replicas if replica.is_idle]
        return Step(Action.RELEASE, idle[0].id) if idle else f"{node.id} still has replicas"
    if node is primary and node.is_lost and (short := _short_shard(inventory, node)):
        return f"{node.id} stays until the shard of {short.primary.id} is complete"
    if group.slots and primary.status.awaits_replica:  # this node may have the last copy
        return f"{primary.id} {primary.status.why_ineligible}"
    copies = group.in_sync if is_drained else group.copies
    wanted = inventory.layout.replicas + (not (primary.is_active or is_drained))
    if node.is_displaced:
        wanted = min(wanted, 1)  # it holds no copy, and may hold up the drain that frees more nodes
    if group.has_data and len(copies) < wanted:
        return f"{node.id} stays until its replacement has the data"
    if group.relies_on(node) and (inventory.has_record or not node.is_displaced):
        advice = (
            ", so start that node or send CLUSTER FORGET" if node.is_lost and not inventory.has_record else ""
        )
        return f"{primary.id} confirms no write without {node.id}{advice}"
    if node.is_needed_for_quorum:
        return f"{node.id} stays, because there are too few other voters"
    return Step(Action.FORGET, other=node.id)


def _short_shard(inventory: Inventory, lost: Member) -> Group | None:
    for shard in inventory.shards:
        if len(shard.in_sync) < inventory.layout.replicas or shard.relies_on(lost):
            return shard
    return None


def _hand_over(shard: Group) -> Step | str:
    primary = shard.primary
    if not primary.is_eligible:
        return f"{primary.id} {primary.status.why_ineligible}"
    for replica in shard.copies:
        if replica.is_idle and replica.status.may_lead:
            return Step(Action.HAND_OVER, primary.id, replica.id)
    return f"{primary.id} stays until a replica can take over"
