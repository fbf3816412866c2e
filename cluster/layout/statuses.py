"""Builds this node's status, and exchanges statuses with its peers.

Each node sends its status to all others whenever it changes. So all of them can compute the same next step.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import TypeAlias

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.exchange import QUESTION, retry_ms
from shoal.cluster.failover import empty_restart
from shoal.cluster.layout import health
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage
from shoal.cluster.state.layout_status import MODULE_ID, NodeStatus
from shoal.cluster.state.node import Link, Node
from shoal.cluster.voters import fencing

SIZE_PRECISION_BITS = 6
"""The significant bits of a reported size, for an error of about 3%. Exact sizes change with each write."""

Statuses: TypeAlias = Mapping[Node, NodeStatus]
"""The nodes that have a current status, including this one."""


# The peers' statuses


def collect(context: Context, own_status: NodeStatus) -> Statuses:
    """Return the current statuses of all peers, together with ours."""
    known = {node: status for node in context.view.others() if (status := current(context, node))}
    known[context.myself] = own_status
    return known


def current(context: Context, node: Node) -> NodeStatus | None:
    """Return a working peer's status, unless it disagrees about the desired state, its role or its slots.

    In that case, either the status or our view is stale, and no step may rest on it. The exception is
    a migrating primary with a disk fault. It cannot announce a claim that it cannot save, and needs a spare.
    """
    status = _last_received(context, node)
    if status is None or not node.is_working or node.desired_state != context.view.desired_state:
        return None
    may_have_unsaved_claim = status.is_busy and node.id in status.stalled
    slots_match = status.slot_count == node.slot_count or may_have_unsaved_claim
    return status if slots_match and status.primary == _primary_id(node) else None


def _last_received(context: Context, node: Node) -> NodeStatus | None:
    link = context.view.links.get(node.connection.inbound_link)
    return link.status if link is not None else None


def _primary_id(node: Node) -> str:
    return node.primary.id if node.primary is not None else ""


# This node's status


def own(context: LayoutContext) -> NodeStatus:
    """Build this node's status. The controller adds `consent`."""
    me = context.myself
    is_moving_slots = _is_moving_slots(context)
    is_primary_with_data = me.is_primary and (me.slot_count or is_moving_slots)
    data_bytes, evicts_above = _sizes(context)
    return NodeStatus(
        primary=_primary_id(me),
        zone=me.zone or me.ip,
        why_ineligible=health.why_ineligible(context),
        failure=context.controller.export_error,
        relies_on=" ".join(sorted(_needed_for_write_quorum(context))),
        slot_count=me.slot_count,
        working_replicas=sum(node.is_working for node in me.replicas),
        has_copy=health.has_copy(context),
        has_stray_keys=me.is_primary and not me.slot_count and not context.dataset.is_empty(),
        is_busy=is_moving_slots or context.controller.is_exporting or context.manual.active,
        may_lead=not me.nofailover,
        may_move=context.settings.allow_replica_migration,
        is_leaving=context.view.is_leaving,
        is_paused=context.settings.layout_paused,
        attached_replicas=" ".join(sorted(_attached_replicas(context))) if is_primary_with_data else "",
        data_bytes=data_bytes,
        evicts_above=evicts_above,
        awaits_replica=bool(empty_restart.awaited_replicas(context)),
        stalled=" ".join(sorted(health.stalled_nodes(context))),
        awaits_lost_node=awaits_lost_node(context),
        unreachable="" if me.slot_count else " ".join(sorted(_unreachable_primaries(context))),
    )


def _unreachable_primaries(context: Context) -> list[str]:
    """Return the IDs of the slot owners that have not answered us for a node timeout, but have not failed."""
    since_ms = context.now_ms - context.settings.node_timeout_ms
    overdue = (node for node in context.view.others() if 0 < node.contact.ping_sent_ms < since_ms)
    return [node.id for node in overdue if node.owns_slots and not (node.is_working or node.fail)]


def awaits_lost_node(context: Context) -> bool:
    """Whether this node cannot win a durable term for its shard's slots without a node that has timed out."""
    durable = context.durable_state
    if durable is None or not durable.obstacle or not context.myself.shard_primary.owns_slots:
        return False
    nodes = context.view.nodes
    return any(nodes[node_id].has_timed_out for node_id in durable.awaited & nodes.keys())


def _sizes(context: Context) -> tuple[int, int]:
    """Return a primary's data size, rounded up, and its eviction limit. Both are 0 except in resharding."""
    desired = context.view.desired_state
    if desired is None or desired.former_shards is None or not context.myself.owns_slots:
        return 0, 0
    size, limit = context.dataset.sizes()
    ignored_bits = max(size.bit_length() - SIZE_PRECISION_BITS, 0)
    return size | ((1 << ignored_bits) - 1), limit


def _is_moving_slots(context: Context) -> bool:
    """Whether our shard has an open slot, or takes part in an atomic migration.

    A finished import that waits for its failed source does not count, or no step could forget that source.
    Nor does a replica's copy of an export with a receipt, or no step could release it from that source.
    """
    view = context.view
    if view.migrating or view.importing:
        return True
    running = [each for each in view.handoffs.values() if not handoffs.awaits_failed_source(view, each)]
    if context.myself.is_replica:
        running = [each for each in running if not handoffs.has_receipt(view, each)]
    if not running:
        return False
    return not (_has_only_leftover_handoffs(context) or health.is_failed_new_shard(context))


def _has_only_leftover_handoffs(context: Context) -> bool:
    """Whether this is a durable primary without slots or a term, whose migrations cannot give it slots.

    Such a node may be waiting for a lost replica. If it counted as busy, that replica would never be
    forgotten, although none of the shard's keys matter.

    A migration can still give slots to a target that has accepted them, or back to a source that has only
    paused them.
    """
    me = context.myself
    lacks_term = context.durable_state is not None and context.durable_state.leading is None
    is_waiting = me.is_primary and not me.slot_count and lacks_term
    return is_waiting and not handoffs.slots_in_stages(context.view, Stage.ACCEPTED, *PAUSED_ON_SOURCE)


def _attached_replicas(context: LayoutContext) -> set[str]:
    """Return the IDs of the replicas that this primary still counts on, so that no step may remove them.

    In durable mode, a replica stays attached while the shard's membership names it, either in our
    replication stream or in the fencing table.
    """
    attached = {node.id for node in context.myself.replicas} - {context.controller.detached}
    durable = context.durable_state
    if durable is not None and fencing.is_in_force(context.view):
        attached |= durable.agreed_marker.ids if durable.agreed_marker else durable.nodes
        if durable.marker:
            attached |= durable.marker.ids
    return attached - {context.myself.id}


def _needed_for_write_quorum(context: Context) -> set[str]:
    """Return the IDs of the shard's members without which this durable primary has no write quorum.

    A new replica cannot stand in for one of them until a write quorum has accepted it as a member.
    """
    me = context.myself
    durable = context.durable_state
    if durable is None or durable.marker is None or not me.is_primary:
        return set()
    working = {me.id, *(node.id for node in me.replicas if node.is_working)}
    return {
        node_id
        for members in durable.marker.members
        for node_id in members.ids - {me.id}
        if len((members.ids & working) - {node_id}) < members.copies
    }


# The exchange


def announce(context: Context, status: NodeStatus) -> None:
    """Send our status to each peer that lacks it, and ask for the statuses that we lack.

    We have to ask, because a status is dropped if it arrives before we know its sender.
    """
    for node in context.view.others():
        if _last_received(context, node) is None:
            exchange.send_status(context, node, MODULE_ID, status, QUESTION, every_ms=retry_ms(context))
        else:
            exchange.send_status(context, node, MODULE_ID, status)


def receive(context: Context, sender: Node, message: Module, link: Link) -> None:
    """Store a peer's status. If the peer asks for ours, make the next `announce` send it again."""
    with suppress(ValueError):
        link.status = NodeStatus.decode(message.payload)
    if message.kind == QUESTION and sender.link is not None:
        sender.link.sent_statuses.pop(MODULE_ID, None)
