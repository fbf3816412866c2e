"""Each node reports what only it knows: its primary link, its health, its priority and its ports.

A report goes out when it changes, and once a second, which also keeps the offsets fresh. Without
`cluster-single-shard`, the nodes of a shard report only while one of them is *broken*: it has a disk
fault, is stuck in a script or is cut off on the client ports. A broken primary picks its successor by them.
Other servers never do, so every reader must handle a node without a report.
"""

from __future__ import annotations

from contextlib import suppress

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.effects import ReplicaLockedOut
from shoal.cluster.exchange import REPEAT_MS
from shoal.cluster.health import copy_status
from shoal.cluster.health.copy_status import Takeover
from shoal.cluster.settings import DEFAULT_PRIORITY
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import MODULE_ID, Health, HealthReport, MessageKind
from shoal.cluster.state.node import Link, Node


def of(context: Context, node: Node) -> HealthReport | None:
    """Return a node's current report, or None if it has sent none.

    A report ends when its sender connects again, because it may have restarted as another server.
    """
    if node.is_myself:
        return _own_report(context)
    report, link = context.reports.get(node.id, (None, 0))
    return report if link == node.connection.inbound_link else None


def health_of(context: Context, node: Node) -> Health:
    """Return a node's reported health. Without a report, it counts as healthy."""
    if node.is_myself:
        return context.health
    report = of(context, node)
    return Health.OK if report is None else report.health


def _own_report(context: Context) -> HealthReport:
    """Build this node's report.

    `is_complete` says that it has every write that it confirmed or, without durable mode, that it has synced
    since its start.
    """
    me = context.myself
    settings = context.settings
    durable = context.durable_state
    has_link = me.is_replica and context.primary_link_up
    down_ms = context.now_ms - max(context.primary_link_lost_ms, me.created_ms)
    is_excluded = context.lacks_durable_directive or settings.awaits_shared_state
    return HealthReport(
        settings.replica_priority if settings.single_shard else DEFAULT_PRIORITY,
        settings.replica_announced,
        has_link,
        may_lead=copy_status.may_lead(context, Takeover.MANUAL) and not is_excluded,
        is_complete=durable.is_complete if durable is not None else context.primary_last_seen_ms is not None,
        link_down_ms=max(down_ms, 0) if me.is_replica and not has_link else 0,
        sentinel_port=settings.sentinel_port,
        health=context.health,
        members=durable.marker.members if durable is not None and durable.marker is not None else (),
    )


def announce(context: Context) -> None:
    """Send our report to the nodes that need it, if it is due. Runs in every tick.

    In a cluster of several shards, only our own shard needs it. A node that has had one gets the later ones
    too, or it would never learn that a fault has ended.

    With a layout, all nodes get it: the choice of voters depends on that.
    """
    view = context.view
    has_broken_node = _has_broken_node(context)
    if not (context.settings.single_shard or has_broken_node or context.had_broken_node):
        return
    context.had_broken_node = has_broken_node
    report = _own_report(context)
    context.reports = {node: heard for node, heard in context.reports.items() if node in view.nodes}
    for node in view.others():
        needs_report = view.size <= 1 or view.is_self_managing or node.is_in_shard_of(view.myself)
        has_earlier_report = exchange.last_sent(node, MODULE_ID) is not None
        if needs_report or has_earlier_report:
            change_key = report._replace(link_down_ms=0), node.connection.inbound_link
            exchange.send_status(context, node, MODULE_ID, report, every_ms=REPEAT_MS, change_key=change_key)


def _has_broken_node(context: Context) -> bool:
    """Whether any node of our shard reports a fault."""
    if not context.reports:
        return context.health.is_broken
    primary = context.myself.shard_primary
    return any(health_of(context, node).is_broken for node in (primary, *primary.replicas))


def send(context: Context, node: Node) -> None:
    """Send our report to `node` now."""
    context.send(
        node.link, Module(context.header(), MODULE_ID, MessageKind.REPORT, _own_report(context).encode())
    )


def receive(context: Context, sender: Node, payload: bytes, link: Link) -> None:
    """Store a report, unless it is malformed or has arrived on a superseded link."""
    if link.id == sender.connection.inbound_link:
        with suppress(ValueError):
            context.reports[sender.id] = HealthReport.decode(payload), link.id


def report_refusal(context: Context) -> None:
    """Tell our primary that it has refused us. It cannot know that, because anyone may fail to log in."""
    if (primary := context.myself.primary) is not None:
        context.send(primary.link, Module(context.header(), MODULE_ID, MessageKind.SYNC_REFUSED, b""))


def receive_refusal(context: Context, sender: Node) -> None:
    if sender.primary is context.myself:
        context.emit(ReplicaLockedOut(sender.id))


def message_about(context: Context, kind: MessageKind, node: Node) -> Module:
    """Build a request whose payload is the ID of `node`."""
    return Module(context.header(), MODULE_ID, kind, node.id.encode())
