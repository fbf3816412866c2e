"""A replica whose disk fails between its request for votes and its win discards no write."""

import pytest

from tests.sim.durable.durable_shard import KEY
from tests.sim.failover.stalled_candidate import TIMEOUT_MS, start_shards, wait_for_log


def break_disk_in_election(cluster, replica):
    wait_for_log(cluster, "Starting a failover")
    replica.nodes_conf.error = OSError("Input/output error")
    cluster.run(500)
    assert any("election won" in line for line in cluster.log)


@pytest.mark.parametrize("is_manual", [False, True], ids=["the primary restarts", "its pause ends"])
def test_the_repair_does_not_depose_a_primary_that_serves_again(is_manual):
    cluster = start_shards()
    primary, replica, *_ = cluster.nodes
    if is_manual:
        cluster.connect(replica).exchange([("CLUSTER", "FAILOVER")], lambda replies: None)
        break_disk_in_election(cluster, replica)
    else:
        primary.terminate()
        break_disk_in_election(cluster, replica)
        primary.start()
    cluster.run(8000)
    replica.nodes_conf.error = None
    for number in range(300):
        assert cluster.ask(primary, "SET", KEY, number) == "OK"
    cluster.run(3000)
    assert cluster.owner_of(0) is primary
    assert cluster.ask_all(replica, [("READONLY",), ("GET", KEY)]) == ["OK", "299"]


def test_the_replica_runs_again_if_its_primary_stays_down():
    cluster = start_shards()
    primary, replica, *_ = cluster.nodes
    primary.terminate()
    break_disk_in_election(cluster, replica)
    replica.nodes_conf.error = None
    cluster.run(4 * TIMEOUT_MS + 1000)
    assert cluster.ask(replica, "SET", KEY, "new", "GET") == "old"
