"""Recognize an existing cluster, reconnect its nodes at new addresses, and wait for those that rejoin."""

from __future__ import annotations

from collections.abc import Mapping

import trio

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Links
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.lost_nodes import Replacements, find_replacements
from shoal.cli.topology.peers import read_peer_addresses
from shoal.cli.topology.views import LiveNode, Topology

NEWCOMER_TIMEOUT = 60.0
"""At the default node timeout, a failover alone can take half of this."""
_NEWCOMER_POLL_SECONDS = 0.25
_REPEAT_MEET_SECONDS = 1.0


async def are_one_cluster(links: Links) -> bool:
    """Whether every node knows all the others by id, at any address."""
    nodes = await for_each(list(links.values()), read_node)
    everyone = {node.id for node in nodes}
    return len(nodes) > 1 and all(everyone <= {entry.id for entry in node.view} for node in nodes)


async def read_replacements(links: Links) -> Replacements | None:
    """Find out whether these nodes are one cluster in which some have come back empty."""
    return find_replacements(await for_each(list(links.values()), read_node))


async def wait_for_newcomers(links: Links, replacements: Replacements) -> None:
    """Wait until the empty nodes have rejoined their single shard. In other clusters, that is up to the user.

    The members may have to be reconnected first. The empty nodes get no MEET: they decide by themselves.
    """
    timeout = NEWCOMER_TIMEOUT if replacements.member.has_single_shard_directive else 0
    deadline = trio.current_time() + timeout
    last_met: dict[tuple[Address, Address], float] = {}
    while not await are_one_cluster(links):
        if trio.current_time() >= deadline:
            replacements = await read_replacements(links) or replacements
            names = ", ".join(str(node.address) for node in replacements.newcomers) or "a node"
            raise CliError(
                f"the cluster of {replacements.member.address} exists, but {names} has not rejoined it",
                replacements.advice(),
            )
        await _meet_disconnected(links, last_met)
        await trio.sleep(_NEWCOMER_POLL_SECONDS)


async def make_idle_primaries_replicas(links: Links) -> list[Address]:
    """Make each empty primary of a single shard a replica. Returns their addresses.

    A MEET that was meant for a lost node can reach the empty one at its address before the invitation does.
    That node then joins as a primary without slots, and would answer plain clients with MOVED for ever.
    """
    nodes = await for_each(list(links.values()), read_node)
    if (owner := Topology(nodes[0].address, tuple(nodes)).single_shard) is None:
        return []
    idle = [node.address for node in nodes if node.is_primary and not (node.entry.ranges or node.keys)]
    for address in idle:
        await links[address].call("CLUSTER", "REPLICATE", owner.id)
    return idle


async def reconnect(links: Links) -> None:
    """Send CLUSTER MEET until all nodes are connected to each other. The caller sets the timeout.

    A node looks for its peers at their last known addresses. If one node moves, it contacts the others. If
    all move at once, as containers do, none can find another and the cluster stays down.

    A MEET with a known node updates that node's address. The receiver also learns its own address and the
    sender's.
    """
    last_met: dict[tuple[Address, Address], float] = {}
    while await _meet_disconnected(links, last_met):  # noqa: ASYNC110
        await trio.sleep(POLL_SECONDS)


async def _meet_disconnected(links: Links, last_met: dict[tuple[Address, Address], float]) -> bool:
    """Send a rate-limited MEET for each disconnected pair of nodes. Return whether there is any."""
    nodes = dict(zip(links, await for_each(list(links.values()), read_node), strict=True))
    disconnected = find_disconnected(nodes)
    now = trio.current_time()
    due = [
        pair for pair in disconnected if pair not in last_met or now - last_met[pair] >= _REPEAT_MEET_SECONDS
    ]
    peers = await read_peer_addresses((links[peer] for _, peer in due), may_have_moved=True)
    for node, peer in due:
        last_met[node, peer] = now
        await links[node].call(*peers[peer].meet_command)
    return bool(disconnected)


def find_disconnected(nodes: Mapping[Address, LiveNode]) -> list[tuple[Address, Address]]:
    """Return the (node, peer) pairs that are disconnected or disagree about the peer's address.

    A node learns its own address from a MEET, and keeps the old one after it moves.
    """
    address_of = {node.id: address for address, node in nodes.items()}
    return [
        (address, address_of[entry.id])
        for address, node in nodes.items()
        for entry in node.view
        if entry.id in address_of
        and not entry.is_myself
        and (not entry.connected or entry.host != nodes[address_of[entry.id]].entry.host)
    ]
