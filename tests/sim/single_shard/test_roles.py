"""What clients are told by a replica, a demoted primary and one that is cut off."""

from __future__ import annotations

import pytest

from shoal.cluster.slots import key_slot
from shoal.node.server.metrics.readiness import why_not_primary
from tests.sim.nodes.cluster import Cluster
from tests.sim.single_shard.shard import CLOSED, Shard

READONLY = "READONLY You can't write against a read only replica."


@pytest.fixture(params=[0, 1], ids=["asynchronous", "durable"])
def shard(request) -> Shard:
    return Shard(cluster_durable_replicas=request.param)


def test_a_replica_serves_reads_and_redirects_only_a_client_that_ignores_readonly(shard) -> None:
    shard.ask(shard.primary, "MSET", "a", 1, "b", 2)
    client = shard.open(shard.replica)
    assert client("MGET", "a", "b") == ["1", "2"]
    assert client("EVAL", "return redis.call('get', 'b')", 1, "a") == "2"
    assert client("EVAL", "return redis.call('del', 'b')", 0).startswith("READONLY")
    assert client("SET", "a", 3) == client("BRPOP", "a", "b", 0) == client("FLUSHALL") == READONLY
    shard.run(1000)
    assert client("SET", "a", 3) == f"MOVED {key_slot(b'a')} {shard.primary.host}:{shard.primary.address[1]}"


def test_a_demoted_primary_disconnects_those_who_took_it_for_the_primary(shard) -> None:
    former = shard.primary
    writer, reader, worker, subscriber, watcher, operator = (shard.open(former) for _ in range(6))
    pooled = shard.open(former)
    pooled("GET", "a")
    operator("DBSIZE")
    worker.send("BRPOP", "a", "b", 0)
    subscriber("SUBSCRIBE", "results")
    watcher("PSUBSCRIBE", "[-+]sdown")
    shard.fail_over()
    assert worker.receive() == subscriber.receive() == writer("SET", "a", 1) == reader("GET", "a") == CLOSED
    assert watcher.is_open and not pooled.is_open
    assert operator("ROLE")[0] == "slave"

    assert shard.open(former)("GET", "a") is None
    assert shard.open(former)("SET", "a", 1) == CLOSED
    shard.run(5000)
    assert shard.open(former)("SET", "a", 1) == READONLY
    assert shard.ask(shard.primary, "DBSIZE") == 0


def test_readonly_does_not_spare_a_client_that_took_a_demoted_node_for_the_primary(shard) -> None:
    client = shard.open(shard.primary)
    client("READONLY")
    shard.fail_over()
    assert client("GET", "a") == CLOSED


def test_no_write_is_lost_or_redirected_during_a_manual_failover(shard) -> None:
    client = shard.open(shard.primary)
    shard.ask(shard.replica, "CLUSTER", "FAILOVER")
    count = 0
    while (reply := client("INCR", "a")) != CLOSED:
        count += 1
        assert reply == count
    shard.run_until(shard.is_settled, "the roles change")
    assert int(shard.ask(shard.primary, "GET", "a") or 0) == count


def test_only_the_primary_passes_the_probe(shard) -> None:
    shard.fail_over()
    shard.run(200)
    reasons = {node: why_not_primary(node.server) for node in shard.nodes}
    assert reasons == {**dict.fromkeys(shard.nodes, "a replica"), shard.primary: None}


def test_a_primary_that_is_cut_off_sends_its_clients_away_and_stops_vouching_for_itself() -> None:
    shard = Shard(cluster_replicas_vote=True, cluster_durable_replicas=1)
    former, *others = shard.nodes
    shard.run_until(lambda: all(len(node.view.voter_ids) == 3 for node in shard.nodes), "all vote")
    writer, worker, sentinel, listener = *(shard.open(former) for _ in range(3)), shard.open(others[0])
    assert sentinel("SENTINEL", "CKQUORUM", "mymaster").startswith("OK 3 usable Sentinels")
    listener("SUBSCRIBE", "+switch-master")
    worker.send("BRPOP", "a", "b", 0)
    shard.network.cut([former.host], [node.host for node in others])
    assert writer("SET", "a", 1) == worker.receive() == CLOSED
    shard.run(1000)
    assert shard.open(former)("GET", "a") == shard.open(former)("SET", "a", 1) == CLOSED
    assert sentinel("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") is None
    assert "s_down,master" in sentinel("SENTINEL", "MASTERS")[0]
    assert sentinel("SENTINEL", "MASTER", "mymaster").startswith("NOQUORUM")
    assert sentinel("SENTINEL", "CKQUORUM", "mymaster").startswith("NOQUORUM 1 usable")
    assert why_not_primary(former.server) is not None
    assert listener.receive()[2].split()[3] in {node.host for node in others}


def test_two_nodes_have_no_quorum_for_a_failover() -> None:
    pair = Cluster(1, (1,), cluster_single_shard=True, cluster_replicas_vote=True)
    (reply,) = pair.ask_all(pair.nodes[0], [("SENTINEL", "CKQUORUM", "mymaster")])
    assert str(reply).startswith("NOQUORUM")


def test_every_subscriber_gets_a_message_once_wherever_it_is_published(shard) -> None:
    subscribers = [shard.open(node) for node in shard.nodes]
    for subscriber in subscribers:
        subscriber("SUBSCRIBE", "news")
    for node in shard.nodes:
        shard.ask(node, "PUBLISH", "news", node.host)
    shard.run(200)
    for subscriber in subscribers:
        assert sorted(message[2] for message in subscriber.drain()) == [node.host for node in shard.nodes]
