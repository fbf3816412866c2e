"""Fails a new node's readiness probe until the cluster can do without the node that it replaces.

How it arises: a rolling update replaces one node after the other, perhaps with empty volumes. It stops the
next one as soon as all are ready. But for a node timeout, the cluster still counts on the old node.
Why it matters: the next node may have the last copy of its shard, or a vote that the quorum needs.
The rule:
- A spare is not ready while a shard is under-replicated.
- A new node is not ready until every quorum consists of working nodes, and includes it where it should.
Why it ends: no step of the layout depends on readiness. If only more nodes could help, a new replica is
ready, because their start may wait for that. Once it has been ready, it no longer waits for other nodes.
So a failure never makes the nodes that serve unready.
"""

from __future__ import annotations

from shoal.cluster.layout import discovery, health, observer, statuses
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.planning.inventory import NO_OWNER
from shoal.cluster.layout.statuses import Statuses
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.voters import fencing, selection


def advance(context: LayoutContext) -> None:
    """Track whether this node is new. Runs periodically.

    A node is new while it is in no cluster, or was forgotten and asks to rejoin. It stays new until it has
    been ready once. With a layout, only new nodes and spares hold up a rolling update.
    """
    if discovery.is_alone(context.view) or context.controller.is_rejoining:
        context.is_new_member = True
    elif context.is_new_member and not why_not_ready(context):
        context.is_new_member = False


def why_not_ready(context: LayoutContext) -> str:
    """Explain why a rolling update should not stop another node yet. Empty if it may."""
    view = context.view
    me = context.myself
    if me.owns_slots or discovery.is_alone(view):
        return ""
    if view.desired_state is None:
        # Without a layout, we wait only until the lost nodes whose place we took are forgotten.
        return _describe_absent(view.replaces)
    is_spare = not (me.shard_primary.owns_slots or me.is_witness)
    if not (is_spare or context.is_new_member):
        return ""
    known = statuses.collect(context, statuses.own(context))
    replicas = observer.desired_replicas(context, view.desired_state)
    if not is_spare and _needs_more_nodes(context, replicas, known):
        return ""
    if reason := _why_under_replicated(context, replicas, known):
        return reason
    return _why_quorums_unsettled(context, known) if context.is_new_member else ""


def _needs_more_nodes(context: LayoutContext, replicas: int, known: Statuses) -> bool:
    """Whether this node has done its part, and too few nodes are left to give each shard its replicas."""
    me = context.myself
    view = context.view
    data_nodes = sum(not (node.has_timed_out or node.is_witness) for node in view.nodes.values())
    is_done = (known[me].has_copy or me.is_witness) and context.controller.plan.step is None
    return is_done and data_nodes < view.size * (1 + replicas)


def _why_under_replicated(context: LayoutContext, replicas: int, known: Statuses) -> str:
    """Name a shard that lacks its primary or an in-sync replica. Empty if all slots have all their copies."""
    primaries = [node for node in context.view.nodes.values() if node.owns_slots]
    for primary in primaries:
        copies = sum(node in known and known[node].has_copy for node in primary.replicas)
        if primary not in known or copies < replicas:
            return f"the shard of {primary.id} lacks a copy"
    return "" if context.view.assigned_bits == ALL_SLOTS else NO_OWNER


def _why_quorums_unsettled(context: LayoutContext, known: Statuses) -> str:
    """Explain which quorum still includes an absent node, or lacks this one. Empty if none does.

    This compares IDs, because a node that has failed may never appear in a new node's view.
    """
    view = context.view
    me = context.myself
    attached = {node_id for status in known.values() for node_id in status.attached_replicas.split()}
    counted = view.fencing_table.acceptors.ids | view.voter_ids | attached
    if absent := counted - {node.id for node in health.working_nodes(view)}:
        return _describe_absent(absent)
    lacks_vote = me.id in selection.wanted_group(context) and not view.votes(me)
    acceptors_lag = fencing.is_in_force(view) and view.fencing_table.acceptors.groups != (view.voter_ids,)
    if lacks_vote or acceptors_lag or view.voters.is_joint:
        return "the voters are changing"
    marker = context.durable_state.marker if context.durable_state and me.shard_primary.owns_slots else None
    if marker is not None and not all(me.id in members.ids for members in marker.members):
        return "its copy does not count in durable mode yet"
    return ""


def _describe_absent(ids: frozenset[str]) -> str:
    return f"the cluster still counts on {min(ids)}, which does not answer" if ids else ""
