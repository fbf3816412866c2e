"""Which address of a node each kind of client gets, and how client addresses are spread and saved."""

from __future__ import annotations

import pytest

from shoal.cluster import events as ev
from shoal.cluster.addressing import Addressing, Network
from shoal.cluster.nodes_conf.config_file import NodesConfError, format_config, parse_config
from shoal.cluster.state.client_addresses import NO_CLIENT_ADDRESS, ClientAddress
from shoal.cluster.state.node import Node
from shoal.cluster.state.saved import restore_view, saved_config
from tests.cluster.world import ClusterWorld

NODE_ID = "a" * 40
FULL = ClientAddress("192.0.2.7", "2001:db8::7", 7000, 7443)
IPV4_ONLY = ClientAddress("192.0.2.7")
FILE = f"{NODE_ID} :1@2 myself,master - 0 0 0 connected\nvars currentEpoch 0 lastVoteEpoch 0"


@pytest.mark.parametrize(
    ("announced", "addressing", "expected"),
    [
        (FULL, Addressing(network=Network.PEER), "10.0.0.1:6379"),
        (FULL, Addressing(network=Network.CLIENT), "192.0.2.7:7000"),
        (FULL, Addressing(tls=True, ipv6=True, network=Network.CLIENT), "2001:db8::7:7443"),
        (FULL, Addressing("hostname", network=Network.CLIENT), "node-1:7000"),
        (FULL, Addressing("hostname", network=Network.EXTERNAL), "192.0.2.7:7000"),
        (FULL, Addressing("unknown-endpoint", network=Network.EXTERNAL), ":7000"),
        (IPV4_ONLY, Addressing(ipv6=True, network=Network.CLIENT), "10.0.0.1:6379"),
        (IPV4_ONLY, Addressing(ipv6=True, network=Network.EXTERNAL), "192.0.2.7:6379"),
        (ClientAddress(tcp_port=7000), Addressing(tls=True, network=Network.CLIENT), "10.0.0.1:6443"),
        (ClientAddress(tcp_port=7000), Addressing("hostname", network=Network.EXTERNAL), "node-1:7000"),
        (NO_CLIENT_ADDRESS, Addressing(network=Network.EXTERNAL), "10.0.0.1:6379"),
    ],
)
def test_the_address_depends_on_the_connection(announced, addressing, expected):
    node = Node(NODE_ID, ip="10.0.0.1", tcp_port=6379, tls_port=6443, hostname="node-1")
    node.client_address = announced
    assert addressing.address(node) == expected


def test_a_client_address_is_announced_and_withdrawn():
    world = ClusterWorld()
    announcer, peer = world.cluster(2, 0)
    for address in (FULL, NO_CLIENT_ADDRESS):
        announcer.settings.client_address = address
        world.step(announcer, ev.SettingsChanged())
        world.run(200)
        assert peer.view.nodes[announcer.id].client_address == address


def test_client_addresses_survive_a_restart():
    data = f"{FILE} clientAddresses {NODE_ID}/192.0.2.7/2001:db8::7/7000/7443\n".encode()
    view = restore_view(parse_config(data), now_ms=1)
    assert view.myself.client_address == FULL
    assert format_config(saved_config(view)) == data


@pytest.mark.parametrize("address", ["192.0.2.7//7000", "::1//0/0", "/name/0/0", "//65536/0", "//0/x"])
def test_a_malformed_saved_address_is_refused(address):
    with pytest.raises(NodesConfError, match="clientAddresses"):
        parse_config(f"{FILE} clientAddresses {NODE_ID}/{address}\n".encode())
