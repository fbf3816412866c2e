"""Saves the records of drains on all nodes, and gets them to a returning node ahead of the news of its slots.

How it arises: a node is away while its slots leave its shard. The cluster may forget it, before or after.
Why it matters: without a record, it would keep its outdated keys for a repair (see drained_shards.py). It may
return at any time, and the gossip of another node that was away can bring it in.
The rule:
- Every node repeats a record while it knows a node of that shard whose copy may be older.
- It also keeps the latest records that no known node needs, and sends all of them once on each link.
- It drops a record when the shard has slots again, because a returning node then syncs with their owner.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.state.context import Context
from shoal.cluster.state.drain_records import MODULE_ID, NO_DRAINS, Drain, Drains, parse_drains
from shoal.cluster.state.node import Link, Node

MAX_RETAINED_BYTES = 8192
"""The space for records that no known node needs. They must fit in a packet that a stranger accepts."""


def publish(context: Context, drain: Drain) -> None:
    """Save a new record, and send it to all nodes."""
    news = Drains([drain])
    _merge(context, news)
    for node in context.view.others():
        exchange.send_status(context, node, MODULE_ID, news)


def receive(context: Context, payload: bytes) -> None:
    """Adopt a peer's records."""
    try:
        drains = parse_drains(payload.decode("ascii"))
    except ValueError:
        return
    _merge(context, drains)


def receive_in_handshake(context: Context, link: Link, payload: bytes) -> None:
    """Adopt the records of a node that we are meeting. They precede the PONG that tells us who it is."""
    if link.node is not None and link.node.handshake:
        receive(context, payload)


def spread(context: Context) -> None:
    """Drop obsolete records, and repeat those that a node needs. Runs periodically."""
    if context.view.drains:
        _merge(context, NO_DRAINS)


def on_connected(context: Context, link_id: int) -> None:
    """Send the records ahead of the first PING on a new outbound link."""
    link = context.view.links.get(link_id)
    if link is not None and link.node is not None:
        link.connected = True
        send_ahead(context, link.node, link)


def send_ahead(context: Context, node: Node | None, link: Link) -> None:
    """Send the records before a packet with claims, if the link is new or its node may need them."""
    drains = context.view.drains
    if not drains:
        return
    is_needed = (
        node is not None
        and node.shard_id in drains.shard_ids
        and any(may_have_older_copy(context, node, drain) for drain in drains)
    )
    if is_needed or MODULE_ID not in link.sent_statuses:
        link.sent_statuses.setdefault(MODULE_ID, (drains, context.now_ms))
        context.send(link, Module(context.header(), MODULE_ID, exchange.REPORT, drains.encode()))


def _merge(context: Context, drains: Drains) -> None:
    """Add records, save those that are worth keeping, and spread those that a known node needs."""
    view = context.view
    merged = view.drains.merge(drains)
    nodes = [node for node in view.nodes.values() if node.shard_id in merged.shard_ids]
    needed = Drains(drain for drain in merged if _is_needed(context, drain, nodes))
    retained = _first_that_fit(drain for drain in merged if not has_slots_again(drain, nodes))
    kept = Drains(drain for drain in merged if drain in retained or drain in needed)
    if kept != view.drains:
        view.drains = kept
        context.persist(fsync=True)
    for node in view.others() if needed else ():
        exchange.send_status(context, node, MODULE_ID, needed, every_ms=context.settings.node_timeout_ms)


def _first_that_fit(drains: Iterable[Drain]) -> set[Drain]:
    fitting = set()
    size = 0
    for drain in drains:
        size += len(f"{drain}+")
        if size > MAX_RETAINED_BYTES:
            break
        fitting.add(drain)
    return fitting


def _is_needed(context: Context, drain: Drain, nodes: Sequence[Node]) -> bool:
    """Whether a node may have an older copy. If the shard has slots again, that node will sync instead.

    That node itself keeps the record until then, because the owner of those slots may have changed shards.
    A receipt is needed while we have its handoff.
    """
    if may_have_older_copy(context, context.myself, drain) or drain.shard_id in context.view.handoffs:
        return True
    if has_slots_again(drain, nodes):
        return False
    return any(may_have_older_copy(context, node, drain) for node in nodes)


def has_slots_again(drain: Drain, nodes: Iterable[Node]) -> bool:
    """Whether one of the nodes has claimed slots for the shard since its drain."""
    members = (node for node in nodes if node.shard_id == drain.shard_id)
    return any(node.owns_slots and node.config_epoch > drain.config_epoch for node in members)


def may_have_older_copy(context: Context, node: Node, drain: Drain) -> bool:
    """Whether a node is in the drained shard, and may have its keys from before the drain."""
    if node.shard_id != drain.shard_id:
        return False
    if node.is_primary:
        return node.config_epoch < drain.config_epoch
    if node.is_myself:
        return not context.primary_link_up
    return not (node.data_age.reports_sync and node.is_working)
