"""Each node of a single shard reports what only it knows: its primary link, its priority and its ports.

A report goes out when it changes, and once a second, which also keeps the offsets fresh. Other servers and
earlier releases send none, so every reader must handle a node without a report.
"""

from __future__ import annotations

from contextlib import suppress

from shoal.cluster.bus.messages import Module
from shoal.cluster.durable import followers
from shoal.cluster.state.context import Context
from shoal.cluster.state.sentinel_state import MODULE_ID, MessageKind, Report
from shoal.cluster.state.view import Link, Node

REPEAT_MS = 1000


def of(context: Context, node: Node) -> Report | None:
    """A report ends when its sender connects again, because it may have restarted as another server."""
    if node.is_myself:
        return _own(context)
    report, link = context.sentinel.reports.get(node.id, (None, 0))
    return report if link == node.inbound_link else None


def priorities(context: Context, nodes: list[Node]) -> dict[Node, int]:
    """Each node's priority, or 0 for all if one has not reported. That one would order them differently."""
    known = {node: report.priority for node in nodes if (report := of(context, node)) is not None}
    return known if len(known) == len(nodes) else dict.fromkeys(nodes, 0)


def _own(context: Context) -> Report:
    me, settings, terms = context.myself, context.settings, context.terms
    has_link = me.is_replica and context.primary_link_up
    down_ms = context.now_ms - max(context.primary_link_lost_ms, me.created_ms)
    return Report(
        settings.replica_priority,
        settings.replica_announced,
        has_link,
        may_lead=context.has_shard_data and not followers.is_follower(context),
        is_complete=terms is not None and terms.is_complete,
        link_down_ms=max(down_ms, 0) if me.is_replica and not has_link else 0,
        sentinel_port=settings.sentinel_port,
        members=terms.marker.members if terms is not None and terms.marker is not None else (),
    )


def announce(context: Context) -> None:
    """Runs in every tick. In a cluster of several shards, only the node's own shard needs its report."""
    state, view = context.sentinel, context.view
    listeners = [
        node
        for node in view.others()
        if node.connected and not node.handshake and (view.size <= 1 or node.is_in_shard_of(view.myself))
    ]
    news = (_own(context)._replace(link_down_ms=0), [(node.link, node.inbound_link) for node in listeners])
    if news == state.announced and context.now_ms < state.announced_ms + REPEAT_MS:
        return
    state.announced, state.announced_ms = news, context.now_ms
    state.reports = {node: heard for node, heard in state.reports.items() if node in view.nodes}
    for node in listeners:
        send(context, node)


def send(context: Context, node: Node) -> None:
    context.send(node.link, Module(context.header(), MODULE_ID, MessageKind.REPORT, _own(context).encode()))


def receive(context: Context, sender: Node, payload: bytes, link: Link) -> None:
    if link.id == sender.inbound_link:
        with suppress(ValueError):
            context.sentinel.reports[sender.id] = Report.decode(payload), link.id
