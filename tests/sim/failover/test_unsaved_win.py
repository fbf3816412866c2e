"""A replica whose disk fails between its request for votes and its win discards no write."""

import pytest

from tests.sim.durable.durable_shard import KEY, SLOT
from tests.sim.failover.stalled_candidate import TIMEOUT_MS, start_shards, wait_for_log
from tests.sim.migration.key_by_key import move_empty_slot_by_key
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.node import BUS_PORT

SLOT_COUNTS = (4384, 3000, 3000, 3000, 3000)
"""The first shard has SLOT."""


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


def move_key(cluster, source, target):
    """Create KEY, and move it. Its slot stays open."""
    cluster.ask(source, "SET", KEY, "value")
    cluster.ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
    cluster.ask(source, "MIGRATE", *target.address, KEY, 0, 5000)
    cluster.run(100)


def undo_win_and_fail_over(cluster, primary, replica):
    """The replica continues its replication stream in between, so no full sync brings the marks back."""
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes if node is not primary])
    break_disk_in_election(cluster, replica)
    replica.nodes_conf.error = None
    cluster.network.heal()
    cluster.run_until(cluster.is_settled, "the primary serves again")
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: primary.view.myself.is_replica and cluster.is_settled(), "the replica leads")


def test_the_replica_keeps_the_migrating_mark_of_a_slot_that_it_did_not_know_as_its_primarys():
    cluster = Cluster(0, (0, 1, 0, 0, 0), SLOT_COUNTS, cluster_node_timeout=3000)
    former, primary, replica, target, *_ = cluster.nodes
    cluster.ask(primary, "CLUSTER", "BUMPEPOCH")
    cluster.run(500)
    cluster.network.cut([replica.host], [primary.host, former.host], BUS_PORT)
    move_empty_slot_by_key(cluster, SLOT, former, primary)
    move_key(cluster, primary, target)
    undo_win_and_fail_over(cluster, primary, replica)
    assert str(*cluster.ask_all(replica, [("GET", KEY)])).startswith(f"ASK {SLOT} {target.host}")


def test_the_replica_keeps_the_importing_mark_of_a_slot_that_it_still_knew_as_its_primarys():
    """Only the primary has heard the source claim the slot."""
    cluster = Cluster(0, (1, 0, 0, 0, 0), SLOT_COUNTS, cluster_node_timeout=3000)
    primary, replica, source, *voters = cluster.nodes
    cluster.network.cut([source.host], [node.host for node in (replica, *voters)], BUS_PORT)
    cluster.network.cut([primary.host], [replica.host], BUS_PORT)
    move_empty_slot_by_key(cluster, SLOT, primary, source)
    move_key(cluster, source, primary)
    undo_win_and_fail_over(cluster, primary, replica)
    assert cluster.ask_all(replica, [("ASKING",), ("GET", KEY)]) == ["OK", "value"]
