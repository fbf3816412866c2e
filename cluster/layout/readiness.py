"""A new node holds up a rollout until the cluster can do without the node that it replaces.

How it arises: a rollout replaces one node after the other, perhaps with empty volumes. It takes the next one
as soon as all are ready. The cluster keeps the old node's seat and vote for a node timeout.
Why it matters: the next node may have the last copy of its shard, or a vote that the majority needs.
The rule:
- A spare is not ready while a shard lacks a copy.
- A new node is not ready until the voters, the keepers and the shards count only on working nodes, and on it.
Why it ends: no step of the layout depends on readiness. If only more nodes could help, a new replica is
ready, because their start may wait for that. Once it has been ready, it no longer answers for other nodes.
So a failure never makes the nodes that serve unready.
"""

from __future__ import annotations

from shoal.cluster.layout import discovery, statuses
from shoal.cluster.layout.inventory import NO_OWNER
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state.context import Context
from shoal.cluster.state.layout_status import NodeStatus
from shoal.cluster.state.spec import Spec
from shoal.cluster.state.view import Node
from shoal.cluster.voters import keepers, selection


def advance(context: Context) -> None:
    """Runs in each sweep."""
    if discovery.is_alone(context.view) or context.controller.is_returning:
        context.service.is_new = True
    elif context.service.is_new and not why_not_ready(context):
        context.service.is_new = False


def why_not_ready(context: Context) -> str:
    """Why no other node should be stopped yet, or an empty string."""
    view, me, spec = context.view, context.myself, context.view.spec
    if me.owns_slots or discovery.is_alone(view):
        return ""
    if spec is None:
        return _counts_on(view.replaces)
    is_spare = not (me.shard_primary.owns_slots or me.is_witness)
    if not (is_spare or context.service.is_new):
        return ""
    known = {node: status for node in view.others() if (status := statuses.of(context, node))}
    known[me] = statuses.own(context)
    if not is_spare and _needs_more_nodes(context, spec, known):
        return ""
    return _missing_copy(context, spec, known) or (
        _unsettled(context, known) if context.service.is_new else ""
    )


def _replicas(context: Context, spec: Spec) -> int:
    return max(spec.layout.replicas, context.settings.durable_replicas)


def _needs_more_nodes(context: Context, spec: Spec, known: dict[Node, NodeStatus]) -> bool:
    """Whether this node has its copy, and those that are left cannot fill the other seats."""
    me, view = context.myself, context.view
    left = sum(not (node.has_timed_out or node.is_witness) for node in view.nodes.values())
    is_done = (known[me].has_copy or me.is_witness) and context.controller.plan.step is None
    return is_done and left < view.size * (1 + _replicas(context, spec))


def _missing_copy(context: Context, spec: Spec, known: dict[Node, NodeStatus]) -> str:
    for primary in (node for node in context.view.nodes.values() if node.owns_slots):
        copies = sum(node in known and known[node].has_copy for node in primary.replicas)
        if primary not in known or copies < _replicas(context, spec):
            return f"the shard of {primary.id} lacks a copy"
    return "" if context.view.assigned_bits == ALL_SLOTS else NO_OWNER


def _unsettled(context: Context, known: dict[Node, NodeStatus]) -> str:
    """This goes by ids, because a new node may never hear of one that has failed."""
    view, me = context.view, context.myself
    counted = view.record.keepers.ids.union(view.voter_ids, *(each.keeps.split() for each in known.values()))
    if silent := counted - {node.id for node in view.nodes.values() if node.is_working}:
        return _counts_on(silent)
    lacks_vote = me.id in selection.wanted_group(context) and not view.votes(me)
    keepers_lag = keepers.is_in_force(view) and view.record.keepers.groups != (view.voter_ids,)
    if lacks_vote or keepers_lag or len(view.voters.groups) > 1:
        return "the voters are changing"
    marker = context.terms.marker if context.terms and me.shard_primary.owns_slots else None
    if marker is not None and not all(me.id in members.ids for members in marker.members):
        return "its copy does not count in durable mode yet"
    return ""


def _counts_on(lost: frozenset[str]) -> str:
    return f"the cluster still counts on {min(lost)}, which does not answer" if lost else ""
