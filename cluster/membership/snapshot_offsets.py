"""Voters tell a replica how far the snapshot of its exited primary reaches.

How it arises: a primary saves a snapshot while a replica is cut off from it, and then crashes.
Why it matters: the replica knows of no write that it lacks, so it would take over at once. In Redis, the
primary has the node timeout to restart with those writes.
The rule: a primary sends the offset of each snapshot to the voters too. While it is in its restart grace,
they send that offset to its replicas ahead of each ping, on the same link. A fast failover needs the reports
in the pings of a majority. So if the other voters have heard of the snapshot, the replica has too.
Why it ends: the offset delays only a fast failover, and not the one after the node timeout.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Module
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import MODULE_ID, MessageKind
from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.node import Link, Node


def announce(context: Context) -> None:
    """Tell the voters that our snapshot reaches the current offset."""
    message = _message(context, context.myself, context.offset)
    for node in context.view.others():
        if context.view.votes(node):
            context.send(node.link, message)


def send_ahead(context: Context, receiver: Node | None, link: Link | None) -> None:
    """Before a ping to a replica whose primary has just exited, send the offset of the last snapshot."""
    primary = receiver.primary if receiver is not None else None
    if primary is not None and primary.is_in_restart_grace and primary.snapshot_offset:
        context.send(link, _message(context, primary, primary.snapshot_offset))


def _message(context: Context, primary: Node, offset: int) -> Module:
    return Module(context.header(), MODULE_ID, MessageKind.SNAPSHOT, f"{primary.id} {offset}".encode())


def receive(context: Context, payload: bytes) -> None:
    """Record the offset of a snapshot, unless the message is malformed."""
    try:
        node_id, number = payload.decode("ascii").split()
        offset = parse_number(number)
    except ValueError:
        return
    node = context.view.nodes.get(node_id)
    if node is not None and offset > node.snapshot_offset:
        node.snapshot_offset = offset
        node.snapshot_heard_ms = context.now_ms


def receive_pong(node: Node) -> None:
    """Forget a snapshot that a node has lost: it answers a later ping with a smaller offset."""
    if node.ping_sent_ms > node.snapshot_heard_ms and node.replication_offset < node.snapshot_offset:
        node.snapshot_offset = 0
