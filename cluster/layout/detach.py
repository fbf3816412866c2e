"""A replica leaves its shard first. Only then does it delete its copy, or is it forgotten.

How it arises: the planner sees that a shard has enough other replicas in sync.
Why it matters: that is only a sign of life. One of them may have stalled a moment ago, and the replica that
is to go may have the only copy of the latest writes.
The rule: the primary dismisses the replica once its other replicas have reached the offset at which the step
came up. In durable mode, it then takes it out of the members. The step waits for its word. A replica
also waits for a marker without its name, which shows that the other members have all that it has confirmed.
Why it ends: a replica that stays behind times out, and then the plan changes.
"""

from __future__ import annotations

from shoal.cluster.layout import statuses
from shoal.cluster.membership import gossip
from shoal.cluster.state.context import Context
from shoal.cluster.state.layout_status import NodeStatus


def advance(context: Context, node_id: str) -> None:
    """Runs in each sweep, with the node that the next step removes, or an empty string."""
    me = context.myself
    behind = [
        node
        for node in me.replicas
        if node_id and node.id != node_id and node.replication_offset < context.controller.step_offset
        if (status := statuses.of(context, node)) and status.has_copy
    ]
    for node in behind:
        if not node.ping_sent_ms:
            gossip.send_ping(context, node)  # the reply has its offset
    context.controller.dismissed = "" if behind or node_id == me.id else node_id
    if context.terms is not None:
        context.terms.dismissed = context.controller.dismissed


def is_detached(context: Context, node_id: str, own: NodeStatus) -> bool:
    view, me, marker = context.view, context.myself, context.terms.marker if context.terms else None
    has_data = me.shard_primary.slot_count or view.handoffs or view.importing
    if node_id == me.id and has_data and marker is not None and me.id in marker.ids:
        return False
    known = (own, *(statuses.of(context, node) for node in view.others()))
    return not any(status and node_id in status.keeps for status in known)
