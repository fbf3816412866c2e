"""How a silent primary (see cluster_state.py) finds its replicas when all addresses have changed.

How it arises: all nodes of a cluster without persistence restart at new addresses, and an operator sends
CLUSTER MEET. Each primary stays silent until its replicas report that they are empty too.
What goes wrong without the rule: the replicas cannot find their primary, so the cluster is down for five node
timeouts. The primary must not just send or answer the MEET either. Every packet with its id is a sign of
life, so a script that repeats the MEET would prevent the failover to a replica that does have the data.
The rule: after a MEET, requested or received, a silent primary sends probes. A probe is a PING under a random
id. Redis, Valkey and Shoal answer the PING of an unknown node and change nothing. The primary takes only
addresses and replication offsets from the answers. Its open handshakes start again when the silence ends.
"""

from __future__ import annotations

from dataclasses import replace

from shoal.cluster import links
from shoal.cluster.context import Context
from shoal.cluster.effects import Send
from shoal.cluster.messages import GossipEntry, MessageType, NodeFlag, Ping
from shoal.cluster.slot_sets import NO_SLOTS
from shoal.cluster.view import Node

_UNREACHABLE = NodeFlag.PFAIL | NodeFlag.FAIL | NodeFlag.NOADDR


def send(context: Context, node: Node) -> None:
    """Send a probe in the place of a PING or a MEET."""
    if context.probing and node.link is not None:
        header = replace(
            context.header(), sender=context.random_id(), slots=NO_SLOTS, flags=NodeFlag.HANDSHAKE
        )
        node.ping_sent_ms = context.now_ms
        context.view.messages_sent[MessageType.PING] += 1
        context.emit(Send(node.link.id, Ping(MessageType.PING, header, ())))


def receive_answer(context: Context, asked: Node, sender: Node | None, answer: Ping) -> None:
    """Learn addresses from the answer to a probe. The caller has noted the offset of a known `sender`."""
    if sender is None:
        return
    if sender is asked:
        asked.ping_sent_ms, asked.pong_received_ms = 0, context.now_ms
    elif asked.handshake:
        links.complete_handshake(context, asked, answer.header)
    else:
        ip = answer.header.ip or asked.ip
        links.lose_address(context, asked)
        links.set_address(context, sender, ip, answer.header.port, answer.header.bus_port)
    for entry in filter(_is_reached, answer.gossip):
        node = context.view.nodes.get(entry.node)
        if node is not None and not node.is_myself and not node.data_received_ms:
            links.set_address(context, node, entry.ip, entry.port, entry.bus_port)


def _is_reached(entry: GossipEntry) -> bool:
    """Whether the sender gets answers at this address, and does not just remember it from its nodes.conf."""
    return bool(entry.ip and entry.bus_port) and not entry.ping_sent and not entry.flags & _UNREACHABLE
