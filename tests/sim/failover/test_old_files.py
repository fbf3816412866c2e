"""A primary that returns from a crash behind a running replica yields to it."""

from copy import deepcopy

import pytest

from tests.sim.durable.durable_shard import SNAPSHOTS, shut_down
from tests.sim.failover.restarts import never_fail_over
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"
TIMEOUT_MS = 5000


def start(replicas=(1, 0, 0), files=SNAPSHOTS):
    """Return a cluster without fast failover, and its first shard, whose primary has saved the key."""
    cluster = Cluster(0, replicas, cluster_node_timeout=TIMEOUT_MS, cluster_fast_failover="no", **files)
    shard = cluster.shards[0]
    write(cluster, shard[0], "saved")
    cluster.ask(shard[0], "SAVE")
    return cluster, *shard


def write(cluster, primary, value):
    assert cluster.ask_all(primary, [("SET", KEY, value), ("WAIT", 1, 0)])[0] == "OK"


def crash_and_restart(cluster, *nodes):
    for node in nodes:
        node.kill()
    cluster.run(100)
    for node in nodes:
        node.start()


def served_value(cluster, patience_ms=3500):
    def is_served():
        return cluster.owner_of(0).view.state_ok and cluster.is_settled()

    cluster.run(100)
    cluster.run_until(is_served, "the shard serves", patience_ms=patience_ms)
    return cluster.ask(cluster.owner_of(0), "GET", KEY)


@pytest.mark.parametrize("replicas", [(1,), (1, 0), (1, 0, 0), (2, 0, 0)], ids=str)
def test_the_writes_that_only_a_replica_has_survive_a_restart(replicas):
    cluster, primary, *_ = start(replicas)
    write(cluster, primary, "unsaved")
    crash_and_restart(cluster, primary)
    assert served_value(cluster) == "unsaved"
    assert not primary.server.is_primary


def test_a_primary_that_has_yielded_can_take_over_again():
    cluster, primary, replica = start()
    write(cluster, primary, "unsaved")
    crash_and_restart(cluster, primary)
    served_value(cluster)
    replica.kill()
    cluster.run_until(lambda: primary.server.is_primary and primary.view.state_ok, "it takes over")
    assert cluster.ask(primary, "GET", KEY) == "unsaved"


def test_the_newer_snapshot_wins_after_both_nodes_have_crashed():
    cluster, primary, replica = start()
    write(cluster, primary, "new")
    cluster.ask(replica, "SAVE")
    crash_and_restart(cluster, primary, replica)
    assert served_value(cluster) == "new"


@pytest.mark.parametrize("files", [SNAPSHOTS, {"appendonly": True}], ids=["snapshot", "aof"])
def test_a_primary_whose_files_have_every_write_keeps_its_role(files):
    cluster, primary, _ = start(files=files)
    cluster.run(11_000)  # a PING moves the replica's offset
    crash_and_restart(cluster, primary)
    assert served_value(cluster) == "saved"
    assert primary.server.is_primary


def test_a_primary_does_not_yield_to_a_replica_that_lacks_some_of_its_writes():
    cluster, former, replica = start()
    cluster.network.cut([former.host], [node.host for node in cluster.nodes[1:]])
    cluster.ask(former, "SET", f"{KEY}:cut off", 1)
    cluster.run_until(lambda: replica.server.is_primary and replica.view.state_ok, "it takes over")
    cluster.ask_all(replica, [("SET", KEY, "new"), ("SAVE",)])
    replica.kill()
    cluster.network.heal()
    cluster.run(500)
    replica.start()
    assert served_value(cluster, 4 * TIMEOUT_MS) == "new"


def test_the_successor_first_saves_what_the_primary_had_saved():
    cluster, primary, replica = start()
    write(cluster, primary, "unsaved")
    crash_and_restart(cluster, primary)
    cluster.run_until(lambda: replica.server.is_primary, "it takes over", every_ms=1)
    primary.kill()
    crash_and_restart(cluster, replica)
    cluster.run_until(lambda: replica.view.state_ok, "it serves")
    assert cluster.ask(replica, "GET", KEY) == "unsaved"


def test_a_primary_serves_its_old_data_if_the_replica_cannot_take_over_within_a_node_timeout():
    cluster, primary, replica = start()
    write(cluster, primary, "unsaved")
    cluster.ask(replica, "CONFIG", "SET", "rdb-key-save-delay", 2000 * TIMEOUT_MS)
    crash_and_restart(cluster, primary)
    cluster.run(TIMEOUT_MS + 2500)
    assert cluster.ask(primary, "SET", KEY, "later") == "OK"
    cluster.run(3 * TIMEOUT_MS)
    assert cluster.ask(primary, "GET", KEY) == "later"


@pytest.mark.parametrize("hears_its_primary", [True, False])
def test_a_successor_that_has_lacked_votes_does_not_depose_a_primary_that_serves_again(hears_its_primary):
    cluster, primary, replica = start()
    write(cluster, primary, "unsaved")
    cluster.ask(replica, "CONFIG", "SET", "cluster-manual-failover-timeout", 60_000)
    for voter in cluster.nodes[2:]:
        voter.kill()
    crash_and_restart(cluster, primary)
    cluster.run(TIMEOUT_MS - 500)
    if not hears_its_primary:
        cluster.network.cut([primary.host], [replica.host])
    for voter in cluster.nodes[2:]:
        voter.start()
    cluster.run_until(lambda: cluster.ask_all(primary, [("SET", KEY, "later")]) == ["OK"], "it serves")
    cluster.run(TIMEOUT_MS)
    cluster.network.heal()
    assert served_value(cluster, 4 * TIMEOUT_MS) == "later"


def test_a_primary_does_not_wait_for_a_replica_that_may_not_take_over():
    cluster, primary, replica = start()
    never_fail_over(cluster, replica)
    write(cluster, primary, "unsaved")
    cluster.run(TIMEOUT_MS)
    crash_and_restart(cluster, primary)
    assert served_value(cluster) == "saved"


def test_the_folder_of_a_clean_stop_replaces_the_data_of_the_replica():
    cluster, primary, _ = start()
    shut_down(cluster, primary)
    folder = deepcopy(primary.storage.files)
    primary.start()
    served_value(cluster)
    write(cluster, primary, "new")
    shut_down(cluster, primary)
    primary.storage.files = folder
    primary.start()
    assert served_value(cluster) == "saved"


@pytest.mark.parametrize("end", [shut_down, lambda cluster, node: node.kill()], ids=["stop", "kill"])
def test_an_aof_from_which_an_operator_has_cut_a_flush_replaces_the_data_of_the_replica(end):
    cluster, primary, _ = start(files={"appendonly": True})
    cluster.ask_all(primary, [("FLUSHALL",), ("WAIT", 1, 0)])
    end(cluster, primary)
    (aof,) = (file for name, file in primary.storage.files.items() if name.endswith(".incr.aof"))
    del aof.data[aof.data.index(b"*1\r\n$8\r\nFLUSHALL") :]
    primary.start()
    assert served_value(cluster) == "saved"
