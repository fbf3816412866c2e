"""`at-least-once-pops` through failovers, restarts and migrations."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.cluster.slots import key_slot
from tests.sim.durable.durable_shard import KEY, add_replica, durable_cluster, send
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import PORT, Node
from tests.sim.single_shard.shard import Shard
from tests.unit.server.client import fields

MODES = pytest.mark.parametrize("needed", [0, 1], ids=["asynchronous", "durable"])


def queue_cluster(needed: int = 0, replicas: int = 2, **directives: Any) -> tuple[Any, ...]:
    """Three shards. The first has the list a, b, c, d."""
    cluster, *nodes = durable_cluster(replicas, needed, **{"at_least_once_pops": True, **directives})
    cluster.run(1500)
    cluster.ask(nodes[0], "RPUSH", KEY, *"abcd")
    return cluster, *nodes


def settled_list(cluster: Cluster) -> str:
    cluster.run_until(cluster.is_settled, "the shard serves")
    cluster.run(3000)
    return "".join(cluster.ask(cluster.owner_of(key_slot(KEY.encode())), "LRANGE", KEY, 0, -1))


def remembered(cluster: Cluster) -> int:
    return sum(len(node.server.context.pops.by_number) for node in cluster.alive)


def stats(cluster: Cluster, node: Node) -> dict[str, str]:
    return fields(cluster.ask(node, "INFO", "stats"))


@MODES
@pytest.mark.parametrize(("is_on", "left"), [(True, "abc"), (False, "ab")])
def test_a_failover_repeats_the_last_pop_of_each_connection_and_no_earlier_one(needed, is_on, left):
    cluster, primary, *_ = queue_cluster(needed, at_least_once_pops=is_on)
    worker = send(cluster, primary, ("BRPOP", KEY, 0))
    worker.send(("BRPOP", KEY, 0))
    cluster.run(100)
    assert worker.replies == [[KEY, "d"], [KEY, "c"]]
    primary.kill()
    assert settled_list(cluster) == left
    assert remembered(cluster) == 0


@MODES
@pytest.mark.parametrize("fails_over", [False, True])
def test_a_reply_that_a_one_way_cut_swallows_is_not_lost(needed, fails_over):
    cluster, primary, *_ = queue_cluster(needed)
    worker = send(cluster, primary, ("PING",))
    cluster.network.cut([primary.host], [worker.socket.host], PORT, one_way=True)
    worker.send(("BLPOP", KEY, 0))
    cluster.run(100)
    assert worker.replies == ["PONG"] and remembered(cluster) == 3
    if fails_over:
        primary.kill(loses_power=True)
    worker.socket.close()
    cluster.run(100)
    cluster.network.heal()
    assert settled_list(cluster) == "abcd"


@MODES
def test_a_manual_failover_moves_no_offset_during_its_pause_and_loses_no_pop(needed):
    cluster, primary, replica, _ = queue_cluster(needed)
    busy, quick = (send(cluster, primary, ("RPOP", KEY)) for _ in range(2))
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: primary.server.pause.failover_until_ms, "writes are paused", every_ms=1)
    replica.pause()
    offset = primary.server.replication.history.offset
    quick.send(("PING",))
    cluster.run(50)
    assert primary.server.replication.history.offset == offset
    replica.resume()
    assert settled_list(cluster) == "abcd" and replica.server.is_primary
    busy.send(("PING",))
    cluster.run(100)
    assert remembered(cluster) == 0 and stats(cluster, replica)["sync_full"] == "0"


@pytest.mark.parametrize(
    ("directives", "command"),
    [
        ({"appendonly": True}, "PING"),
        ({"appendonly": True}, "BGREWRITEAOF"),
        ({"appendonly": True, "aof_use_rdb_preamble": False}, "BGREWRITEAOF"),
        ({}, "SAVE"),
    ],
)
def test_a_primary_that_restarts_from_its_files_returns_the_pop_once(directives, command):
    cluster, primary = queue_cluster(replicas=0, **directives)
    send(cluster, primary, ("RPOP", KEY)).send(("PING",))
    send(cluster, primary, ("LPOP", KEY, 2))
    cluster.ask(primary, command)
    cluster.run(1500)
    for _ in range(2):
        primary.kill()
        primary.start()
        cluster.run(500)
        assert settled_list(cluster) == "abc"


@MODES
def test_a_replica_keeps_the_records_in_its_own_aof(needed):
    cluster, primary, *replicas = queue_cluster(needed, appendonly=True, appendfsync="always")
    send(cluster, primary, ("RPOP", KEY))
    for replica in replicas:
        replica.kill()
        replica.start()
        cluster.run_until(lambda replica=replica: replica.server.cluster, "it has loaded", every_ms=1)
        assert [pop.elements for pop in replica.server.context.pops.by_number.values()] == [(b"d",)]
        cluster.run(3000)
    assert settled_list(cluster) == "abc"
    primary.kill()
    assert settled_list(cluster) == "abcd"


def test_a_new_replica_gets_the_records_and_honors_them_without_the_directive():
    cluster, primary = queue_cluster(replicas=0)
    send(cluster, primary, ("RPOP", KEY))
    cluster._directives["at_least_once_pops"] = False
    add_replica(cluster, primary)
    cluster.run(3000)
    send(cluster, primary, ("LPOP", KEY))
    primary.kill()
    assert settled_list(cluster) == "abcd"


def test_a_former_primary_that_restarts_returns_nothing_itself():
    cluster, primary, *_ = queue_cluster(appendonly=True)
    send(cluster, primary, ("RPOP", KEY))
    primary.kill()
    assert settled_list(cluster) == "abcd"
    primary.start()
    cluster.run(500)
    assert settled_list(cluster) == "abcd" and remembered(cluster) == 0
    counts = stats(cluster, primary)
    assert counts["returned_pop_elements"] == counts["dropped_pop_elements"] == "0"


def test_a_client_that_closes_acknowledges_only_a_reply_that_has_left():
    cluster, primary, replica = queue_cluster(1, replicas=1)
    assert cluster.ask(primary, "RPOP", KEY) == "d"
    cluster.run(100)
    replica.pause()
    impatient = send(cluster, primary, ("RPOP", KEY))
    assert impatient.replies == []
    impatient.socket.close()
    cluster.run(100)
    replica.resume()
    assert settled_list(cluster) == "abc"


def test_a_client_that_closes_during_an_outage_may_not_have_recorded_its_job():
    cluster, primary, replica = queue_cluster(1, replicas=1, appendonly=True)
    worker = send(cluster, primary, ("RPOP", KEY))
    replica.kill()
    cluster.run(1500)
    worker.socket.close()
    cluster.run(100)
    replica.start()
    cluster.run(500)
    assert settled_list(cluster) == "abcd"


def test_a_pop_is_dropped_with_a_warning_once_its_slot_has_moved():
    cluster, primary, *_ = queue_cluster()
    worker, target, slot = send(cluster, primary, ("RPOP", KEY, 4)), cluster.shards[1][0], key_slot(b"b")
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", primary.id)
    cluster.ask(primary, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    cluster.ask(primary, "CLIENT", "KILL", "TYPE", "normal")
    cluster.run(500)
    assert not worker.socket.is_open and remembered(cluster) == 3
    assert cluster.ask(primary, "DBSIZE") == 0
    for node in (target, primary):
        cluster.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
    assert settled_list(cluster) == "" and remembered(cluster) == 0
    assert stats(cluster, primary)["dropped_pop_elements"] == "4"
    assert any("its slot has moved" in line for line in cluster.log)


def test_replicas_follow_swaps_and_flushes_of_the_databases():
    shard = Shard(at_least_once_pops=True, cluster_replicas_vote=True, cluster_durable_replicas=1)
    for database in (1, 2):
        worker = shard.open(shard.primary)
        worker("SELECT", database)
        worker("RPUSH", "jobs", database)
        assert worker("BRPOP", "other", "jobs", 0) == ["jobs", str(database)]
    shard.ask_all(shard.primary, [("SWAPDB", 1, 3), ("SELECT", 2), ("FLUSHDB",)])
    shard.primary.kill()
    shard.run_until(shard.is_settled, "a replica takes over")
    shard.run(200)
    assert [len(database) for database in shard.primary.server.keyspace.databases] == [0, 0, 0, 1]
    assert shard.ask_all(shard.primary, [("SELECT", 3), ("LRANGE", "jobs", 0, -1)])[1] == ["1"]
