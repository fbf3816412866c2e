"""On `cluster-sentinel-port`, a node is a Sentinel and nothing else."""

from __future__ import annotations

from functools import partial

import pytest

from shoal.node.server.server_session import SentinelSession
from tests.sim.nodes.client import Client
from tests.sim.nodes.node import Node
from tests.sim.nodes.process import Stream
from tests.sim.single_shard.sentinel_replies import as_map, place
from tests.sim.single_shard.shard import CLOSED, Connection, Shard

PORT = 26379


@pytest.fixture
def shard() -> Shard:
    return Shard(cluster_sentinel_port=PORT, cluster_replicas_vote=True)


def as_sentinel(shard: Shard, node: Node) -> Connection:
    process = node.process

    def accept(socket) -> None:
        process.run(
            partial(process.runtime.reactor.accept, Stream(socket, process.poller), kind=SentinelSession)
        )

    shard.network.listeners[node.host, PORT] = accept
    return Connection(shard, node, Client(shard.network, (node.host, PORT)))


def test_a_listener_gets_the_events_and_no_message_of_the_application(shard) -> None:
    former, listeners = shard.primary, [as_sentinel(shard, node) for node in shard.nodes]
    for listener in listeners:
        assert listener("PSUBSCRIBE", "*") == ["psubscribe", "*", 1]
    shard.ask(former, "CONFIG", "SET", "notify-keyspace-events", "KEA")
    shard.ask(former, "SET", "a", 1)
    for node in shard.nodes:
        assert shard.ask(node, "PUBLISH", "chat", "x") == shard.ask(node, "PUBLISH", "+sdown", "x") == 0
        assert shard.ask(node, "PUBSUB", "NUMPAT") == 0
    shard.run(200)
    assert [listener.drain() for listener in listeners] == [[], [], []]
    assert as_sentinel(shard, former)("SENTINEL", "FAILOVER", "mymaster") == "OK"
    shard.run(1000)
    switch = ["pmessage", "*", "+switch-master", f"mymaster {place(former)} {place(shard.primary)}"]
    for listener in listeners:
        assert listener.drain()[0] == switch
        assert listener("PING") == ["pong", ""]
        assert listener("ROLE").startswith("ERR Can't execute")


def test_a_subscription_to_any_channel_survives_a_demotion_and_ends_with_its_connection(shard) -> None:
    former = shard.primary
    listener = as_sentinel(shard, former)
    listener("SUBSCRIBE", "__Booksleeve_MasterChanged")
    shard.fail_over()
    assert listener.is_open
    shard.ask(former, "CLIENT", "KILL", "TYPE", "pubsub")
    shard.run(200)
    assert not former.server.sentinel_pubsub.has_listeners


def test_no_command_reaches_the_data_or_other_clients(shard) -> None:
    shard.ask(shard.primary, "SET", "a", 1)
    client = as_sentinel(shard, shard.primary)
    offered = set(client("COMMAND", "LIST"))
    assert {name.partition("|")[0] for name in offered} == {
        *("acl", "auth", "client", "command", "hello", "info", "ping", "role", "sentinel"),
        *("subscribe", "unsubscribe", "psubscribe", "punsubscribe", "publish"),
    }
    assert not offered & {"acl|setuser", "client|kill", "client|list", "client|pause", "client|tracking"}
    for name in set(shard.ask(shard.primary, "COMMAND", "LIST")) - offered:
        assert client(*name.split("|"), "a").startswith("ERR unknown"), name
    assert client("COMMAND", "INFO", "get") == [None]
    assert client("PUBLISH", "chat", "x").startswith("ERR Only HELLO")
    assert client("POST", "/", "HTTP/1.1") == CLOSED


def test_only_this_port_reports_the_mode_sentinel(shard) -> None:
    client, usual = as_sentinel(shard, shard.primary), shard.open(shard.primary)
    assert (as_map(client("HELLO"))["mode"], client("ROLE")) == ("sentinel", ["sentinel", ["mymaster"]])
    info = client.info("INFO", "everything")
    assert (info["redis_mode"], info["tcp_port"], info["sentinel_masters"]) == ("sentinel", str(PORT), "1")
    assert "role" not in info
    assert (as_map(usual("HELLO"))["mode"], usual.info("INFO")["redis_mode"]) == ("cluster", "cluster")


def test_the_other_sentinels_are_the_announced_sentinel_ports(shard) -> None:
    asked, behind_nat, without = shard.nodes
    client, listener = as_sentinel(shard, asked), as_sentinel(shard, asked)

    def ports(connection: Connection) -> dict[str, str]:
        return {
            each["ip"]: each["port"] for each in map(as_map, connection("SENTINEL", "SENTINELS", "mymaster"))
        }

    assert ports(client) == dict.fromkeys([behind_nat.host, without.host], str(PORT))
    shard.ask(behind_nat, "CONFIG", "SET", "cluster-announce-sentinel-port", 30001)
    shard.ask(without, "CONFIG", "SET", "cluster-sentinel-port", 0)
    shard.run(300)
    assert ports(client) == {behind_nat.host: "30001"}
    assert set(ports(shard.open(asked)).values()) == {str(asked.address[1])}
    listener("SUBSCRIBE", "+sentinel")
    shard.ask(without, "CONFIG", "SET", "cluster-sentinel-port", 30002)
    assert listener.receive()[2] == f"sentinel {without.id} {without.host} 30002 @ mymaster {place(asked)}"


def test_the_users_of_the_node_apply(shard) -> None:
    node = shard.replica
    shard.ask(node, "ACL", "SETUSER", "app", "on", ">secret", "+@all", "-@dangerous", "&+switch-master")
    shard.ask(node, "CONFIG", "SET", "requirepass", "other")
    client = as_sentinel(shard, node)
    assert client("SENTINEL", "MASTERS").startswith("NOAUTH")
    assert client("AUTH", "app", "wrong").startswith("WRONGPASS")
    assert (client("AUTH", "app", "secret"), client("ACL", "WHOAMI")) == ("OK", "app")
    assert client("SENTINEL", "FAILOVER", "mymaster").startswith("NOPERM")
    assert client("PSUBSCRIBE", "*").startswith("NOPERM")
    assert client("SUBSCRIBE", "+switch-master")[0] == "subscribe"


def test_it_answers_while_the_node_is_paused_and_replies_wait_for_replicas() -> None:
    shard = Shard(cluster_sentinel_port=PORT, cluster_durable_replicas=1)
    primary, *replicas = shard.nodes
    client, writer = as_sentinel(shard, primary), shard.open(primary)
    for replica in replicas:
        replica.pause()
    writer.send("SET", "a", 1)
    shard.ask(primary, "CLIENT", "PAUSE", 20_000, "ALL")
    client.send("PING")
    shard.run(50)
    assert (client.drain(), writer.drain()) == (["PONG"], [])
