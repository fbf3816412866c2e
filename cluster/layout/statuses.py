"""Each node tells all others its status when that changes. So all can work out the same next step."""

from __future__ import annotations

from contextlib import suppress

from shoal.cluster.bus.messages import Module
from shoal.cluster.failover import cluster_state, empty_restart
from shoal.cluster.membership import exchange
from shoal.cluster.membership.exchange import QUESTION, REPEAT_MS
from shoal.cluster.settings import IF_GONE
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_records import YIELDING, Stage
from shoal.cluster.state.health import Health
from shoal.cluster.state.layout_status import MODULE_ID, NodeStatus
from shoal.cluster.state.view import Link, Node
from shoal.cluster.voters import keepers


def of(context: Context, node: Node) -> NodeStatus | None:
    """The status of another working node, provided that it agrees with our view of that node."""
    status = _heard(context, node)
    if status is None or not node.is_working or node.spec != context.view.spec:
        return None
    return status if (status.primary, status.slot_count) == (_primary_id(node), node.slot_count) else None


def _heard(context: Context, node: Node) -> NodeStatus | None:
    link = context.view.links.get(node.inbound_link)
    return link.status if link is not None else None


def _primary_id(node: Node) -> str:
    return node.primary.id if node.primary is not None else ""


def own(context: Context) -> NodeStatus:
    me, view, settings = context.myself, context.view, context.settings
    has_open_slots = bool(
        view.migrating or view.importing or (view.handoffs and not _has_only_leftovers(context))
    )
    data_bytes, evicts_above = _sizes(context)
    return NodeStatus(
        _primary_id(me),
        me.zone or me.ip,
        _why_ineligible(context),
        context.controller.failure,
        " ".join(sorted(_relied_on(context))),
        me.slot_count,
        sum(node.is_working for node in me.replicas),
        has_copy=_has_copy(context),
        has_stray_keys=me.is_primary and not me.slot_count and not context.dataset.is_empty(),
        is_busy=has_open_slots or context.controller.is_exporting or context.manual.active,
        may_lead=not me.nofailover,
        may_move=settings.allow_replica_migration,
        is_leaving=view.is_leaving,
        is_paused=settings.layout_paused,
        data_bytes=data_bytes,
        evicts_above=evicts_above,
        awaits_replica=bool(empty_restart.awaited_replicas(context)),
        keeps=" ".join(sorted(_kept(context))) if me.is_primary and (me.slot_count or has_open_slots) else "",
    )


def _sizes(context: Context) -> tuple[int, int]:
    """Rounded up by at most 3%, or each write would make a new status."""
    spec = context.view.spec
    if spec is None or spec.former_shards is None or not context.myself.owns_slots:
        return 0, 0
    size, limit = context.dataset.sizes()
    return size | ((1 << max(size.bit_length() - 6, 0)) - 1), limit


def _has_only_leftovers(context: Context) -> bool:
    """A primary without a term may wait for a lost replica. That may be forgotten if no key here counts."""
    me, terms = context.myself, context.terms
    is_waiting = me.is_primary and not me.slot_count and terms is not None and terms.leading is None
    return is_waiting and not handoffs.recorded_slots(context.view, Stage.ACCEPTED, *YIELDING)


def _why_ineligible(context: Context) -> str:
    if context.myself.is_witness:
        return "is a witness"
    if not context.settings.keeps_layout:
        return "lacks cluster-layout"
    if context.health is Health.CUT_OFF:
        return "cannot work with the other nodes on the client ports"
    if context.health.is_broken:
        return "has a disk error, or is stuck in a script"
    if context.health is not Health.OK:
        return "is loading, paused or in a long script"
    if awaited := empty_restart.awaited_replicas(context):
        return f"has restarted empty, and waits for its replica {awaited[0].id}. {IF_GONE}"
    if context.settings.awaits_records:
        return "has yet to catch up with the shared state"
    return "may have been replaced" if cluster_state.may_be_replaced(context, context.now_ms) else ""


def _has_copy(context: Context) -> bool:
    me, terms = context.myself, context.terms
    if not (me.is_replica and context.has_shard_data and context.is_in_sync) or context.health.is_broken:
        return False
    return terms is None or terms.is_complete


def _kept(context: Context) -> set[str]:
    """A member has left when neither our marker nor the agreed one names it."""
    kept, terms = (
        {node.id for node in context.myself.replicas} - {context.controller.dismissed},
        context.terms,
    )
    if terms is not None and keepers.is_in_force(context.view):
        kept |= (terms.recorded.ids if terms.recorded else terms.nodes) | (
            terms.marker.ids if terms.marker else set()
        )
    return kept - {context.myself.id}


def _relied_on(context: Context) -> set[str]:
    """A new replica cannot stand in for a member until a write quorum has accepted it."""
    me, terms = context.myself, context.terms
    if terms is None or terms.marker is None or not me.is_primary:
        return set()
    working = {me.id, *(node.id for node in me.replicas if node.is_working)}
    return {
        node
        for members in terms.marker.members
        for node in members.ids - {me.id}
        if len(members.ids & working - {node}) < members.copies
    }


def announce(context: Context, status: NodeStatus) -> None:
    """Runs in each sweep. A node drops a status while it does not know the sender, and so asks later."""
    for node in context.view.others():
        if _heard(context, node) is None:
            exchange.tell(context, node, MODULE_ID, status, QUESTION, every_ms=REPEAT_MS)
        else:
            exchange.tell(context, node, MODULE_ID, status)


def receive(context: Context, sender: Node, message: Module, link: Link) -> None:
    """The next sweep answers a question."""
    with suppress(ValueError):
        link.status = NodeStatus.decode(message.payload)
    if message.kind == QUESTION and sender.link is not None:
        sender.link.told.pop(MODULE_ID, None)
