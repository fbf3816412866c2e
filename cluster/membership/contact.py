"""Records the packets that we exchange with each node. The other modules of this package act on that."""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node

CLOCK_SKEW_MS = 500


def await_pong(context: Context, node: Node) -> None:
    """Start the wait for a PONG. A wait that has begun keeps its time."""
    node.contact.ping_sent_ms = node.contact.ping_sent_ms or context.now_ms


def end_wait(node: Node) -> None:
    """Stop waiting for a PONG."""
    node.contact.ping_sent_ms = 0


def record_pong(context: Context, node: Node) -> None:
    """Record a PONG on our link to `node`."""
    end_wait(node)
    node.contact.pong_received_ms = context.now_ms
    link = node.link
    if link is not None and link.has_all_replies:
        node.contact.answered_ping_ms = link.pinged_ms or link.created_ms  # a MEET has no time


def adopt_pong(context: Context, node: Node, pong_ms: int) -> None:
    """Count a PONG that another node has received, unless we have a pending ping or a doubt about `node`."""
    if node.contact.ping_sent_ms or node.failure.reports or node.pfail or node.fail or node.is_myself:
        return
    if node is context.myself.primary:
        return  # only our own pings renew the lease for a fast failover
    if node.contact.pong_received_ms < pong_ms <= context.now_ms + CLOCK_SKEW_MS:
        node.contact.pong_received_ms = pong_ms


def record_header(context: Context, sender: Node, header: Header) -> None:
    """Record a packet with a full header."""
    contact = sender.contact
    contact.data_received_ms = context.now_ms
    contact.header = header
    contact.version = header.version
    contact.extensions_supported |= MessageFlag.EXT_DATA in header.message_flags


def record_new_member(context: Context, node: Node) -> None:
    """Count the news of a member as a packet from it, so that it gets a whole node timeout."""
    node.contact.data_received_ms = context.now_ms


def record_meet(context: Context, node: Node) -> None:
    """Record that we send it MEET."""
    node.contact.meet_sent_ms = context.now_ms


def record_knows_us(node: Node) -> None:
    """Record that we are in its view."""
    node.contact.knows_us = True


def record_extensions_sent(node: Node) -> None:
    node.contact.has_our_extensions = True
