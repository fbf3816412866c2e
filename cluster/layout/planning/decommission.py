"""Plans the removal of lost nodes, and of nodes that were sent CLUSTER LEAVE.

How it arises: a node does not return, or an operator wants it gone.
Why it matters: it may have the last copy of some writes. And the source of a migration resumes when the
target's whole shard is forgotten, although that shard may have served the slots since.
The rule:
- A node of a shard is forgotten once all primaries answer, and its own has all its replicas without it.
- A primary without slots is forgotten only while every slot has an owner that answers, and no migration runs.
  If it is lost, we may never have heard which shard it was in. So all shards must have their replicas.
  While the cluster shrinks, only a shard that lists it must: the drain may wait for the lost node's handoff.
  But a shard may not list its former primary. So if we have never met the node, each shard needs one of its
  replicas in sync. That misses a node that we have last seen in another shard.
- In durable mode, a primary may need the lost node for its write quorum. That node could then take over
  alone. So it stays until the fencing table has fenced it. A cluster with Redis or Valkey nodes has no
  fencing table. There, the node's volume must seem gone instead: a new node has its hostname or its address.
Forgetting deletes nothing, and a lost node may still come back (see rejoin.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.planning.inventory import NO_OWNER, NO_STATUS, Group, Inventory, Member
from shoal.cluster.layout.planning.steps import Action, Obstacle, Step


def steps(inventory: Inventory, draining: Sequence[Group]) -> Iterator[Step | Obstacle]:
    """Plan the next step for each lost or leaving node. In a draining shard, nodes leave after the drain."""
    for group in inventory.groups:
        for node in group.members:
            if node.is_lost or (node.status.is_leaving and group not in draining):
                yield _decommission(inventory, group, node, draining)


def _decommission(
    inventory: Inventory, group: Group, node: Member, draining: Sequence[Group]
) -> Step | Obstacle:
    """Plan the next step that removes a node: hand over its slots, free its replicas, then forget it."""
    is_primary = node is group.primary
    needs_settled_slots = is_primary or group.primary.status is NO_STATUS
    if needs_settled_slots and inventory.why_unsettled:
        return inventory.why_unsettled
    if is_primary and group.slots:
        return _hand_over(group)
    if node.status.has_stray_keys:
        return f"{node.id} cannot leave, because it has keys"
    if is_primary and group.replicas:
        idle = [replica for replica in group.replicas if replica.is_idle]
        return Step(Action.RELEASE, idle[0].id) if idle else f"{node.id} still has replicas"
    return (
        _why_data_needs(inventory, group, node, draining)
        or _why_quorum_needs(inventory, group, node)
        or _why_shard_is_uncertain(inventory, group, node)
        or Step(Action.FORGET, other=node.id)
    )


def _why_data_needs(inventory: Inventory, group: Group, node: Member, draining: Sequence[Group]) -> Obstacle:
    """Explain why the node's copy may still be needed. Empty if enough other copies exist."""
    primary = group.primary
    if node is primary and node.is_lost:  # it may have belonged to any shard
        for shard in inventory.shards:
            lacks_replicas = len(shard.in_sync) < inventory.layout.replicas
            may_have_led_it = not (group.shard_id or shard.in_sync)
            may_need_it = not draining or node.id in shard.primary.status.attached_replicas or may_have_led_it
            if (lacks_replicas and may_need_it) or shard.relies_on(node):
                return f"{node.id} stays until the shard of {shard.primary.id} is complete"
    if group.slots and primary.status.awaits_replica:  # this node may have the last copy
        return f"{primary.id} {primary.status.why_ineligible}"

    is_draining = group in draining
    copies = group.in_sync if is_draining else group.staying_in_sync
    required = inventory.layout.replicas
    if not (primary.is_active or is_draining):
        required += 1  # one of them will replace the primary
    if node.is_address_reused:
        required = min(required, 1)  # it holds no copy, and may block the drain that frees more nodes
    if group.has_data and len(copies) < required:
        return f"{node.id} stays until its replacement has the data"
    return ""


def _why_quorum_needs(inventory: Inventory, group: Group, node: Member) -> Obstacle:
    """Explain why the shard's write quorum or the voters still need the node. Empty if neither does."""
    can_skip_fencing = node.is_address_reused and not inventory.has_fencing
    if group.relies_on(node) and not can_skip_fencing:
        needs_operator = node.is_lost and not inventory.has_fencing
        advice = ", so start that node or send CLUSTER FORGET" if needs_operator else ""
        return f"{group.primary.id} confirms no write without {node.id}{advice}"
    if node.is_needed_for_quorum:
        return f"{node.id} stays, because there are too few other voters"
    return ""


def _why_shard_is_uncertain(inventory: Inventory, group: Group, node: Member) -> Obstacle:
    """Explain why a lost node may hold a needed copy of another shard. Empty if it cannot.

    It may have changed shards while we were down, and gossip does not say whom a node follows. Only the
    status of its new primary would name it (see detach.py).
    """
    if not node.is_lost or group.relies_on(node):
        return ""
    for shard in inventory.shards:
        if shard.primary.status is NO_STATUS:
            return f"{node.id} stays until {shard.primary.id} answers"
    return "" if inventory.covers_all_slots else NO_OWNER


def _hand_over(shard: Group) -> Step | Obstacle:
    """Plan a manual failover from a leaving primary to an in-sync replica.

    Any will do, because it catches up first. A ranking by offsets would change the plan with each write.
    """
    primary = shard.primary
    if not primary.is_eligible:
        return f"{primary.id} {primary.status.why_ineligible}"
    for replica in shard.staying_in_sync:
        if replica.is_idle and replica.status.may_lead:
            return Step(Action.HAND_OVER, primary.id, replica.id)
    return f"{primary.id} stays until a replica can take over"
