"""Forgets the nodes that are lost, and those that were sent CLUSTER LEAVE.

How it arises: a node does not return, or an operator wants it gone.
Why it matters: it may have the last copy of some writes. And the source of a migration resumes when the
target is forgotten, although the target may have served the slots since.
The rule: a node is forgotten only while every slot has an owner that answers and no migration runs, and only
once its shard has all its replicas without it. Forgetting deletes nothing: a lost node that returns is a
member again (see joining.py).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cluster.layout.picture import Group, Member, Picture
from shoal.cluster.state.upkeep import Action, Step


def steps(picture: Picture, draining: Sequence[Group]) -> Iterator[Step | str]:
    """The nodes of a shard that is drained leave afterwards, and need no replacement."""
    for group in picture.groups:
        for node in group.members:
            if not node.stays and group not in draining:
                yield picture.why_unsettled or _remove(picture, group, node)


def _remove(picture: Picture, group: Group, node: Member) -> Step | str:
    if node is group.primary and group.slots:
        return _hand_over(group)
    if node is group.primary and group.replicas:
        idle = [replica for replica in group.replicas if replica.is_idle and not node.status.has_stray_keys]
        return Step(Action.RELEASE, idle[0].id) if idle else f"{node.id} still has replicas"
    if node.status.has_stray_keys:
        return f"{node.id} cannot leave, because it has keys"
    if group.slots and len(group.copies) < picture.layout.replicas + (not group.primary.stays):
        return f"{node.id} stays until its replacement has the data"
    if node.holds_majority:
        return f"{node.id} stays, because there are too few other voters"
    return Step(Action.FORGET, other=node.id)


def _hand_over(shard: Group) -> Step | str:
    primary = shard.primary
    if not primary.is_fit:
        return f"{primary.id} {primary.status.why_unfit}"
    for replica in shard.copies:
        if replica.is_idle and replica.status.may_lead:
            return Step(Action.HAND_OVER, primary.id, replica.id)
    return f"{primary.id} stays until a replica can take over"
