"""One durable shard whose nodes all vote, on complete nodes in virtual time."""

from __future__ import annotations

import hiredis
import pytest

from tests.sim.durable.durable_shard import send
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import Node
from tests.sim.single_shard.shard import wait_until_all_vote

DIRECTIVES = {"cluster_replicas_vote": True, "cluster_durable_replicas": 1, "cluster_node_timeout": 15_000}


def wait_for_successor(cluster: Cluster) -> Node:
    cluster.run_until(lambda: any(n.view.myself.owns_slots for n in cluster.alive), "an election", every_ms=1)
    return cluster.owner_of(0)


@pytest.mark.parametrize("seed", range(3))
def test_a_successor_confirms_writes_a_few_round_trips_after_each_kill(seed):
    cluster = Cluster(seed, (2,), **DIRECTIVES)
    for count in range(1, 6):
        wait_until_all_vote(cluster)
        cluster.run(200)
        primary, killed_ms = cluster.owner_of(0), cluster.scheduler.now
        primary.kill()
        assert cluster.ask(wait_for_successor(cluster), "INCR", "count") == count
        assert cluster.scheduler.now - killed_ms < 150
        primary.start()


def test_a_single_shard_serves_the_keys_that_its_unconfirmed_write_has_not_changed():
    cluster = Cluster(0, (1, 0), (16384, 0), cluster_single_shard=True, **DIRECTIVES)
    primary, replica, _ = cluster.nodes
    wait_until_all_vote(cluster)
    cluster.ask(primary, "SET", "old", "confirmed")
    replica.pause()
    send(cluster, primary, ("SET", "new", "unconfirmed"))
    replica.kill()
    for wait_ms in (2000, 20_000):
        cluster.run(wait_ms)
        assert send(cluster, primary, ("GET", "old")).replies == ["confirmed"]
        assert send(cluster, primary, ("GET", "new")).replies == []


def test_with_a_witness_the_replica_keeps_every_write_and_waits_for_a_second_copy():
    cluster = Cluster(0, (1, 0), (16384, 0), **DIRECTIVES)
    primary, replica, _ = cluster.nodes
    wait_until_all_vote(cluster)
    cluster.run(200)
    assert cluster.ask(primary, "INCR", "count") == 1
    primary.kill()
    assert wait_for_successor(cluster) is replica
    cluster.run(2000)
    with pytest.raises(hiredis.ReplyError, match="CLUSTERDOWN Too few replicas"):
        cluster.ask(replica, "INCR", "count")
    primary.start()  # without its data
    cluster.run_until(lambda: not replica.server.gates.durability_problem, "the write is confirmed")
    assert cluster.ask(replica, "INCR", "count") == 2
