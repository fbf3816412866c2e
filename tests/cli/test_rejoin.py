"""Finding disconnected pairs of nodes from their views."""

from __future__ import annotations

from shoal.cli.network.addresses import Address
from shoal.cli.repair.rejoin import find_disconnected
from shoal.cli.topology.views import LiveNode, parse_cluster_nodes

FIRST, SECOND = Address("node-0", 7000), Address("node-1", 7001)


def node(address: Address, me: tuple[str, str], other: tuple[str, str], link: str = "connected") -> LiveNode:
    """A node that knows one peer. `me` and `other` are (id character, IP address) pairs."""
    lines = [
        f"{me[0] * 40} {me[1]}:{address.port}@17000 myself,master - 0 0 1 connected",
        f"{other[0] * 40} {other[1]}:7000@17000 master - 0 0 2 {link}",
    ]
    view = parse_cluster_nodes("\n".join(lines))
    return LiveNode(view[0], address, 0, tuple(view))


def test_connected_nodes_need_no_meet() -> None:
    nodes = {
        FIRST: node(FIRST, ("a", "10.0.0.1"), ("b", "10.0.0.2")),
        SECOND: node(SECOND, ("b", "10.0.0.2"), ("a", "10.0.0.1")),
    }
    assert find_disconnected(nodes) == []


def test_a_node_meets_a_peer_that_it_is_not_connected_to() -> None:
    nodes = {
        FIRST: node(FIRST, ("a", "10.0.0.1"), ("b", "10.0.0.2"), "disconnected"),
        SECOND: node(SECOND, ("b", "10.0.0.2"), ("a", "10.0.0.1")),
    }
    assert find_disconnected(nodes) == [(FIRST, SECOND)]


def test_a_node_that_is_wrong_about_its_own_address_is_met() -> None:
    nodes = {
        FIRST: node(FIRST, ("a", "10.0.0.1"), ("b", "10.0.0.9")),
        SECOND: node(SECOND, ("b", "10.0.0.2"), ("a", "10.0.0.1")),
    }
    assert find_disconnected(nodes) == [(FIRST, SECOND)]
