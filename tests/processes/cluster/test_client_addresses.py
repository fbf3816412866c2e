"""Client addresses and the external port, on real nodes. Nothing listens at the announced addresses."""

from __future__ import annotations

from contextlib import ExitStack, closing
from functools import partial
from ssl import SSLContext

import hiredis
import pytest

from shoal.cluster.slots import key_slot
from shoal.node.resp.writer import encode_command
from tests.cli.conftest import shoal
from tests.processes.cluster_load import Connection
from tests.processes.mixed_cluster import id_of, introduce, is_healthy, share_slots, started
from tests.processes.nodes import HOST, SHOAL, Node, ask, running_node, wait_until
from tests.support.certificates import CLUSTER, TLS_CLUSTER, Authority, tls_nodes
from tests.support.peers import REDIS88_SERVER, VALKEY9_SERVER, needs
from tests.support.ports import free_port

pytestmark = pytest.mark.processes

CLIENT_IP = "127.0.0.9"
ANNOUNCEMENT = (
    *("cluster-announce-client-ipv4", CLIENT_IP, "cluster-announce-client-ipv6", "::9"),
    *("cluster-announce-client-port", "7001", "cluster-announce-client-tls-port", "7443"),
)
FIRST_KEY, SECOND_KEY = "b", "a"
"""Keys in the first and the second half of the slots."""


def external_port(node: Node) -> int:
    return int(node.ask("CONFIG", "GET", "cluster-external-port")[1])


def client_address(node: Node) -> str:
    return f"{CLIENT_IP}:{external_port(node)}"


def redirect(port: int, key: str) -> list[str]:
    """Return the kind and the address of the redirect for a key."""
    with pytest.raises(hiredis.ReplyError) as error:
        ask(port, "GET", key)
    return str(error.value).split()[::2]


def addresses_in_nodes(text: str) -> set[str]:
    return {line.split()[1].partition("@")[0] for line in text.splitlines()}


def addresses_in_topology(port: int, tls: SSLContext | None = None) -> set[str]:
    """Return all addresses in CLUSTER NODES, SLOTS and SHARDS, and in NODES as a script sees it."""
    run = partial(ask, port, tls=tls)
    addresses = addresses_in_nodes(run("CLUSTER", "NODES"))
    addresses |= addresses_in_nodes(run("EVAL", "return redis.call('CLUSTER', 'NODES')", 0))
    addresses |= {f"{node[0]}:{node[1]}" for _, _, node in run("CLUSTER", "SLOTS")}
    for _, _, _, (node,) in run("CLUSTER", "SHARDS"):
        fields = dict(zip(node[::2], node[1::2], strict=True))
        addresses |= {
            f"{fields[name]}:{fields['tls-port' if tls else 'port']}" for name in ("ip", "endpoint")
        }
    return addresses


@pytest.fixture
def pair(tmp_path):
    with ExitStack() as stack:
        nodes = []
        for name in ("first", "second"):
            external = (
                "--cluster-external-port",
                str(free_port()),
                "--cluster-announce-client-ipv4",
                CLIENT_IP,
            )
            nodes.append(stack.enter_context(running_node(tmp_path / name, *CLUSTER, *external)))
        share_slots(nodes)
        introduce(nodes)
        for node in nodes:
            wait_until(partial(is_healthy, node), "the cluster serves")
        expected = set(map(client_address, nodes))
        wait_until(lambda: addresses_in_topology(external_port(nodes[0])) == expected, "the addresses spread")
        yield nodes


def test_each_port_gives_the_addresses_of_its_network_also_right_after_a_restart(pair):
    first, second = pair
    peer_addresses = {first.address, second.address}
    client_addresses = set(map(client_address, pair))
    assert redirect(first.port, SECOND_KEY) == ["MOVED", second.address]
    assert redirect(external_port(first), SECOND_KEY) == ["MOVED", client_address(second)]
    assert addresses_in_nodes(ask(external_port(first), "CLUSTER", "PEERS")) == peer_addresses

    first.stop()
    second.stop()
    first.start()
    assert addresses_in_topology(first.port) == peer_addresses
    assert addresses_in_topology(external_port(first)) == client_addresses


def test_a_slot_moves_with_client_addresses_alone(pair):
    source, target = pair
    port, slot = external_port(source), key_slot(FIRST_KEY.encode())
    ask(port, "SET", FIRST_KEY, "value")
    with closing(Connection((HOST, port))) as blocked:
        blocked.send(encode_command((b"BLPOP", b"{%b}list" % FIRST_KEY.encode(), b"0")))
        wait_until(lambda: source.info("clients")["blocked_clients"] == "1", "the client blocks")
        target.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", id_of(source))
        source.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", id_of(target))
        assert ask(port, "MIGRATE", CLIENT_IP, external_port(target), FIRST_KEY, 0, 30_000) == "OK"
        assert redirect(port, FIRST_KEY) == ["ASK", client_address(target)]
        target.ask("CLUSTER", "SETSLOT", slot, "NODE", id_of(target))
        assert str(blocked.receive()) == f"MOVED {slot} {client_address(target)}"
    assert target.ask("GET", FIRST_KEY) == "value"


@needs(VALKEY9_SERVER)
def test_shoal_and_valkey_exchange_client_addresses(tmp_path):
    with started(tmp_path, [SHOAL, (str(VALKEY9_SERVER),)]) as (shoal, valkey):
        shoal.ask("CONFIG", "SET", *ANNOUNCEMENT)
        valkey.ask("CONFIG", "SET", *ANNOUNCEMENT)
        introduce([shoal, valkey])

        def has_spread(node: Node) -> bool:
            return addresses_in_nodes(node.ask("CLUSTER", "NODES")) == {f"{CLIENT_IP}:7001"}

        for node in (shoal, valkey):
            wait_until(partial(has_spread, node), "both nodes have their client address")
            node.ask("CLUSTER", "SAVECONFIG")
        assert f"{id_of(valkey)}/{CLIENT_IP}/::9/7001/7443" in (shoal.directory / "nodes.conf").read_text()
        saved_by_valkey = (valkey.directory / "nodes.conf").read_text()
        assert saved_by_valkey.count("client-ipv6=::9") == saved_by_valkey.count("client-tls-port=7443") == 2


@needs(REDIS88_SERVER)
def test_redis_does_not_take_a_client_address_for_its_internal_secret(tmp_path):
    with started(tmp_path, [SHOAL, (str(REDIS88_SERVER),)]) as (shoal, redis):
        secret = redis.ask("DEBUG", "INTERNAL_SECRET")
        shoal.ask("CONFIG", "SET", "cluster-announce-client-ipv4", "0.0.0.1")  # the smallest secret wins
        introduce([shoal, redis])
        wait_until(lambda: "node-0" in redis.ask("CLUSTER", "NODES"), "Redis has read Shoal's extensions")
        assert redis.ask("DEBUG", "INTERNAL_SECRET") == secret


def test_the_external_port_uses_tls_if_the_node_does(tmp_path):
    authority, port = Authority(tmp_path / "certificates"), free_port()
    external = ("--cluster-external-port", str(port), "--cluster-announce-client-ipv4", CLIENT_IP)
    with tls_nodes(tmp_path, authority, *TLS_CLUSTER, *external) as nodes:
        share_slots(nodes)
        assert addresses_in_topology(port, authority.client()) == {f"{CLIENT_IP}:{port}"}


def test_peer_ports_follow_tls_cluster_and_not_the_asking_connection(tmp_path):
    authority, plain_port = Authority(tmp_path / "certificates"), free_port()
    with tls_nodes(tmp_path, authority, *CLUSTER, "--port", str(plain_port)) as (node,):
        assert f":{node.port}@" in node.ask("CLUSTER", "NODES")
        assert f":{plain_port}@" in node.ask("CLUSTER", "PEERS")


def test_outside_the_nodes_network_the_tool_shows_and_accepts_their_host_names(pair):
    first, second = pair
    seed = f"{HOST}:{external_port(first)}"
    published = f"{HOST}:{external_port(second)}"
    for node, name in zip(pair, ("node-0", "node-1"), strict=True):
        node.ask("CONFIG", "SET", "cluster-announce-client-ipv4", HOST, "cluster-announce-hostname", name)
    wait_until(lambda: "=node-1@" in ask(external_port(first), "CLUSTER", "INFO"), "the name spreads")
    assert "node-1" not in ask(external_port(first), "CLUSTER", "NODES")
    assert "cluster_internal_names" not in first.ask("CLUSTER", "INFO")
    for line in ask(external_port(first), "CLUSTER", "INFO").splitlines():
        assert line.count(":") == 1, "redis-py could not parse this"

    for slot, name in enumerate(("node-1", f"node-1:{second.port}")):
        assert shoal("reshard", seed, "--ranges", slot, "--to", name, "--yes").status == 0
    assert " 0-1 " in second.ask("CLUSTER", "NODES")
    assert f"{published} (node-1)" in shoal("top", seed).out
    report = shoal("check", seed).out
    assert "\n   name: node-1\n" in report
    assert "(node-1)" not in report
    assert f"{published} (node-1)" in shoal("why", "node-1", seed).out
