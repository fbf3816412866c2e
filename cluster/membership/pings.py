"""Decides when to send a PING, PONG or MEET, and to which node. gossip.py builds their content."""

from __future__ import annotations

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.health import records
from shoal.cluster.membership import contact, gossip, links, pong_times, probes
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Link, Node

RANDOM_PING_EVERY_MS = 1000
RANDOM_PING_SAMPLE = 5
TWO_PINGS_FROM_NODES = 64
"""From this size, one random ping at a time spreads the PONG times too slowly."""
ANNOUNCE_INTERVAL_MS = 50


def on_connected(context: Context, link_id: int) -> None:
    """Send the first packet on a new outbound link: MEET after CLUSTER MEET, otherwise PING."""
    link = context.view.links.get(link_id)
    if link is None:
        return
    link.connected = True
    if link.node is not None:  # otherwise it is for invitations or hellos (see vacancies.py and discovery.py)
        links.record_connected(link.node)
        send_ping(context, link.node, MessageType.MEET if link.node.connection.meet else MessageType.PING)


def send_ping(context: Context, node: Node, kind: MessageType = MessageType.PING) -> None:
    """Send a PING, PONG or MEET on our link to `node`. A pending ping keeps its timestamp.

    A primary that feigns failure must show no sign of life. It sends only probes: PINGs under a random ID.
    """
    if node.link is None or not node.link.connected:
        return
    if context.view.feigns_failure:
        if kind is not MessageType.PONG:
            probes.send(context, node)
        return
    if kind is MessageType.PING:
        node.link.pinged_ms = context.now_ms
        contact.await_pong(context, node)
    elif kind is MessageType.MEET:
        contact.record_meet(context, node)
    records.send_news(context, node, node.link)
    context.send(node.link, gossip.build_ping(context, node, kind))


def broadcast_pong(context: Context) -> None:
    """Announce our current state to all nodes. A PONG needs no reply.

    After a join it lists all members, so that old and new ones find each other in one step.
    """
    announcement = context.announcement
    has_new_members = announcement.has_new_members
    announcement.is_pending = False
    announcement.has_new_members = False
    announcement.sent_ms = context.now_ms
    if context.view.feigns_failure:
        return
    for node, pong in gossip.build_pongs(context, lists_all_members=has_new_members):
        records.send_news(context, node, node.link)
        context.send(node.link, pong)


def announcement_due_ms(context: Context) -> int:
    """The earliest time for the next announcement. The interval grows with the size of the cluster."""
    return context.announcement.sent_ms + max(ANNOUNCE_INTERVAL_MS, 2 * len(context.view.nodes))


def announce_changes(context: Context) -> None:
    """Announce a change of ours or a new node without waiting for the next routine ping.

    Announcements are rate-limited. In a burst of changes, such as creating a cluster, the first is announced
    at once and the rest at the end of each interval.
    """
    if context.announcement.is_pending and context.now_ms >= announcement_due_ms(context):
        broadcast_pong(context)


def ping_random_node(context: Context) -> None:
    """Sample a few nodes. Of those without a pending ping, ping the one with the oldest PONG.

    In a large cluster, most PONGs are second-hand. So we choose the link with the oldest ping instead.
    """
    view = context.view
    members = [node for node in view.others() if not node.handshake]
    sample = context.rng.sample(members, min(RANDOM_PING_SAMPLE, len(members)))
    idle = [node for node in sample if node.connected and not node.contact.ping_sent_ms]
    if pong_times.are_used(view):
        idle.sort(key=lambda node: node.link.pinged_ms if node.link else 0)
    else:
        idle.sort(key=lambda node: node.contact.pong_received_ms)
    for node in idle[: 1 if len(view.nodes) < TWO_PINGS_FROM_NODES else 2]:
        send_ping(context, node)


def repeat_meet(context: Context) -> None:
    """Send MEET to known nodes that do not seem to know us.

    How it arises: one side of a handshake timed out because its replies were lost. Or we learned of a node by
    gossip, but it never learned of us.
    Why it matters: the node answers our pings, as every node does, but ignores their content. It stays
    outside a cluster that counts it as a member until an operator notices.
    The rule: if a node that we met since startup has not shown on its own link that it knows us, we send it a
    MEET every two handshake timeouts. A PING within the first handshake timeout is no proof, because it may
    be part of the handshake.
    Why it ends: a MEET makes the node connect to us. One proof is enough, so a node that later forgets us on
    purpose gets no further MEET. With a layout there is none at all, because it could bring back a node that
    has left. There, an unknown node asks to be added (see layout/rejoin.py).

    Source: Valkey 8.0, "reliable meet".
    """
    if context.view.feigns_failure or (
        context.settings.runs_layout_controller and context.view.is_self_managing
    ):
        return
    interval_ms = 2 * links.handshake_timeout_ms(context)
    for node in context.view.others():
        if node.contact.knows_us or node.handshake or not node.connected:
            continue
        inbound_link = context.view.links.get(node.connection.inbound_link)
        if inbound_link is not None:
            _review_last_ping(context, node, inbound_link)  # the node timeout may have been lowered since
        if not node.contact.knows_us and context.now_ms - _handshake_start_ms(node) >= interval_ms:
            send_ping(context, node, MessageType.MEET)


def record_inbound(context: Context, node: Node, link: Link, kind: MessageType) -> None:
    """Handle a packet on `node`'s own link. A PONG, or a PING after the handshake, proves it knows us."""
    if kind is MessageType.PONG:
        contact.record_knows_us(node)
    elif kind is MessageType.PING:
        link.pinged_ms = context.now_ms
        _review_last_ping(context, node, link)


def _review_last_ping(context: Context, node: Node, link: Link) -> None:
    """Record that `node` knows us if its last PING on `link` came too late to be part of a handshake."""
    if link.pinged_ms - _handshake_start_ms(node) > links.handshake_timeout_ms(context):
        contact.record_knows_us(node)


def _handshake_start_ms(node: Node) -> int:
    """Return the last time at which `node` may have begun a handshake with us."""
    return max(node.created_ms, node.contact.meet_sent_ms)


def send_first_extensions(context: Context, node: Node) -> None:
    """Send our ping extensions as soon as a node has shown that it supports them.

    Until then it makes up our shard id. If it replaced us with that id, we would not follow it.
    """
    if node.contact.extensions_supported and not node.contact.has_our_extensions:
        send_ping(context, node, MessageType.PONG)


def ping_interval_ms(context: Context) -> int:
    """Return how old a node's last PONG may get before we ping it."""
    return context.settings.ping_interval_ms or context.settings.node_timeout_ms // 2


def ping_quiet_nodes(context: Context, lookahead_ms: int) -> None:
    """Ping nodes whose last PONG is older than half the node timeout, to detect failures in time.

    Pings that fall due within `lookahead_ms` are sent now too, so that they need no wake-up of their own.
    """
    if context.view.feigns_failure:  # the answer to a probe has only a few random addresses, so ask often
        ping_random_node(context)
    interval = ping_interval_ms(context) - lookahead_ms
    for node in context.view.others():
        if node.contact.ping_sent_ms:
            _repeat_lost_ping(context, node)
        elif context.now_ms - node.contact.pong_received_ms > interval and node.connected:
            send_ping(context, node)


def _repeat_lost_ping(context: Context, node: Node) -> None:
    """Ping again if a node keeps sending packets but has not answered for a node timeout.

    How it arises: its machine received our ping, lost power before the PONG left, and is back.
    Why it matters: our link looks open until we send on it, and we send no ping while one is pending. The
    node's own packets keep us from replacing the link. So no PONG would ever clear a FAIL flag, and our next
    message would be lost.
    Why it ends: the machine answers the new ping with a reset, and we reconnect.
    """
    link = node.link
    if link is None or context.view.feigns_failure:
        return
    if link.pinged_ms < min(node.contact.data_received_ms, context.now_ms - context.settings.node_timeout_ms):
        send_ping(context, node)
