"""Recognize an existing cluster, and reconnect its nodes after their addresses have changed."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Links
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.agreement import meet_command
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.views import LiveNode

_REPEAT_MEET_SECONDS = 1.0


async def are_one_cluster(links: Links) -> bool:
    """Whether every node knows all the others by id, at any address."""
    nodes = await for_each(list(links.values()), read_node)
    everyone = {node.id for node in nodes}
    return len(nodes) > 1 and all(everyone <= {line.id for line in node.view} for node in nodes)


async def reconnect(links: Links) -> None:
    """Send CLUSTER MEET until all nodes are connected to each other. The caller sets the timeout.

    A node looks for its peers at their last known addresses. If one node moves, it contacts the others. If
    all move at once, as containers do, none can find another and the cluster stays down.

    A MEET with a known node updates that node's address. The receiver also learns its own address and the
    sender's.
    """
    last_met: dict[tuple[Address, Address], float] = {}
    while True:
        nodes = dict(zip(links, await for_each(list(links.values()), read_node), strict=True))
        disconnected = find_disconnected(nodes)
        if not disconnected:
            return
        now = trio.current_time()
        for node, peer in disconnected:
            if now - last_met.get((node, peer), -_REPEAT_MEET_SECONDS) >= _REPEAT_MEET_SECONDS:
                last_met[node, peer] = now
                await links[node].call(*meet_command(links[peer], nodes[peer].line))
        await trio.sleep(POLL_SECONDS)


def find_disconnected(nodes: Mapping[Address, LiveNode]) -> list[tuple[Address, Address]]:
    """Return the (node, peer) pairs that are disconnected or disagree about the peer's address.

    A node learns its own address from a MEET, and keeps the old one after it moves.
    """
    address_of = {node.id: address for address, node in nodes.items()}
    return [
        (address, address_of[line.id])
        for address, node in nodes.items()
        for line in node.view
        if line.id in address_of
        and not line.is_myself
        and (not line.connected or line.host != nodes[address_of[line.id]].line.host)
    ]
