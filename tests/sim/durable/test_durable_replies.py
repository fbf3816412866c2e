"""Durable mode: commands that change nothing are confirmed too."""

import pytest
from hiredis import ReplyError

from shoal.node.server.commands.monitoring.info_sections import info_text
from tests.sim.durable.durable_shard import KEY, cut_replication, durable_cluster, send

pytestmark = pytest.mark.smoke

IDLE_WRITES = [
    [("DEL", KEY)],
    [("SREM", KEY, "x"), ("GET", KEY)],
    [("GET", KEY), ("SET", KEY, "x", "XX"), ("GET", KEY)],
    [("MULTI",), ("DEL", KEY), ("EXEC",)],
    [("EVAL", "return redis.call('del', KEYS[1])", 1, KEY)],
    [("EVAL", "return redis.call('get', KEYS[1]) and redis.call('del', KEYS[1])", 1, KEY)],
    [("BLPOP", KEY, 0.01)],
]
READS = [
    [("GET", KEY), ("GET", KEY)],
    [("MULTI",), ("GET", KEY), ("EXEC",)],
    [("EVAL_RO", "return redis.call('get', KEYS[1])", 1, KEY)],
    [("SCAN", 0)],
]


def plain_clients(cluster, primary, count):
    """Clients that have used the dataset, so that they may take the fast paths."""
    clients = [send(cluster, primary, ("GET", KEY)) for _ in range(count)]
    for client in clients:
        client.replies.clear()
    return clients


@pytest.mark.parametrize(("pipelines", "is_linearizable"), [(IDLE_WRITES, False), (READS, True)])
def test_a_command_that_changes_nothing_waits_for_a_replica(pipelines, is_linearizable):
    cluster, primary, replica = durable_cluster(1, cluster_durable_linearizable_reads=is_linearizable)
    for commands, client in zip(pipelines, plain_clients(cluster, primary, len(pipelines)), strict=True):
        replica.pause()
        client.send(*commands)
        cluster.run(250)
        assert client.replies == [], commands
        replica.resume()
        cluster.run(100)
        assert len(client.replies) == len(commands)


@pytest.mark.parametrize("command", [("PING",), ("ECHO", "x"), ("PUBLISH", KEY, "x"), ("DBSIZE",)])
def test_a_reply_without_data_does_not_wait_for_the_write_of_another_client(command):
    cluster, primary, replica = durable_cluster(1)
    (client,) = plain_clients(cluster, primary, 1)
    replica.pause()
    assert send(cluster, primary, ("SET", KEY, "x")).replies == []
    for each in (command, command, ("GET", KEY)):
        client.send(each)
        cluster.run(50)
    assert len(client.replies) == 2


def test_info_reports_the_memory_of_held_replies():
    cluster, primary, replica = durable_cluster(1)
    cluster.ask(primary, "SET", KEY, "x" * 1000)
    replica.pause()
    send(cluster, primary, ("GETDEL", KEY))
    assert f"mem_held_replies:{1000 + len('$1000') + 4}" in info_text(primary.server, ["memory"])
    replica.resume()
    cluster.run(100)
    assert "mem_held_replies:0" in info_text(primary.server, ["memory"])


def test_by_default_a_read_needs_no_replica():
    cluster, primary, replica = durable_cluster(1)
    cut_replication(cluster, primary, replica)
    for commands in [*READS, [("PUBLISH", KEY, "x")]]:
        assert len(send(cluster, primary, *commands).replies) == len(commands)


@pytest.mark.parametrize("command", [("DEL", KEY), ("GET", KEY)])
def test_a_replaced_primary_does_not_answer_from_its_old_data(command):
    cluster, old, new, _ = durable_cluster(
        cluster_node_timeout=15000, cluster_durable_linearizable_reads=command[0] == "GET"
    )
    (client,) = plain_clients(cluster, old, 1)
    cluster.network.cut([old.host], [node.host for node in cluster.nodes])
    cluster.ask(new, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run_until(lambda: new.server.is_primary, "a failover")
    cluster.run(500)
    cluster.ask(new, "SET", KEY, "new")
    client.send(command)
    cluster.run(500)
    cluster.network.heal()
    cluster.run_until(cluster.is_settled, "it follows")
    assert (client.replies, client.socket.is_open) == ([], False)


@pytest.mark.parametrize(("mode", "barrier"), [("OFF", ("REPLY", "ON")), ("SKIP", ("ID",))])
def test_no_reply_overtakes_a_write_without_a_reply(mode, barrier):
    cluster, primary, replica = durable_cluster(1)
    cut_replication(cluster, primary, replica)
    client = send(cluster, primary, ("CLIENT", "REPLY", mode), ("INCR", KEY), ("CLIENT", *barrier))
    assert client.replies == []
    cluster.network.heal()
    cluster.run(100)
    assert len(client.replies) == 1


def test_without_replicas_a_linearizable_read_is_refused():
    cluster, primary, replica = durable_cluster(1)
    replica.kill()
    cluster.run(1500)
    assert cluster.ask(primary, "EVAL", "return redis.call('exists', KEYS[1])", 1, KEY) == 0
    cluster.ask(primary, "CONFIG", "SET", "cluster-durable-linearizable-reads", "yes")
    with pytest.raises(ReplyError, match="NOREPLICAS"):
        cluster.ask(primary, "GET", KEY)
    assert cluster.ask(primary, "PING") == "PONG"


def test_a_manual_failover_redirects_linearizable_reads():
    cluster, primary, replica = durable_cluster(1, cluster_durable_linearizable_reads=True)
    reader = cluster.connect(primary)
    for sent in range(100):
        reader.send(("GET", KEY))
        if sent == 20:
            cluster.connect(replica).send(("CLUSTER", "FAILOVER"))
        cluster.run(1)
    cluster.run_until(lambda: len(reader.replies) == 100, "all reads are answered")
    assert reader.replies[0] is None
    assert str(reader.replies[-1]).startswith("MOVED")
