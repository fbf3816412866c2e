"""Keeps nodes apart from this one if their release is too old to share a cluster with it.

How it arises: an operator upgrades node by node, from a release that needs a full stop.
Why it matters: each side relies on checks that the other does not make, so an election could lose writes.
The rule: a packet from such a node closes its link, and has no other effect. We do not dial that node while
it keeps dialing us, because it would take our pings for signs of life.
Why it is right: both sides see a partition of the bus, which all protocols already handle.
Why it ends: an upgraded node sends a newer header, and a stopped one is dialed again after the node timeout.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header
from shoal.cluster.membership import contact, links
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Link
from shoal.cluster.state.view import UnsupportedNode

MAX_STRANGERS = 16
"""Nodes outside the cluster are only listed to be reported, so a few are enough."""


def refuse(context: Context, header: Header, link: Link, peer_ip: str) -> None:
    """Close the link on which an unsupported node has sent a packet, and ours to that node."""
    view = context.view
    node = link.node or view.nodes.get(header.sender)
    links.close_link(context, link.id)
    node_id = header.sender
    if node is not None and node.handshake:
        links.forget(context, node)
    elif node is not None and not node.is_myself:
        node_id = node.id
        links.close(context, node)
        contact.await_pong(context, node)
    if node_id in view.nodes or node_id in view.unsupported or len(view.unsupported) < MAX_STRANGERS:
        ip = peer_ip if node is None else node.ip
        view.unsupported[node_id] = UnsupportedNode(f"{ip}:{header.port}", context.now_ms)


def expire(context: Context) -> None:
    """Forget the unsupported nodes that have been silent for the node timeout. Runs periodically."""
    unsupported = context.view.unsupported
    for node_id, node in list(unsupported.items()):
        if context.now_ms - node.heard_ms > context.settings.node_timeout_ms:
            del unsupported[node_id]
