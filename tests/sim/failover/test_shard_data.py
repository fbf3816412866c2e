"""A replica that restarts knows from its files whether it has its shard's data."""

from __future__ import annotations

import pytest

from tests.sim.failover.restarts import (
    each_kind_of_file,
    fill,
    lose_data_files,
    restarts_with_its_shards_data,
)
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT


def move_slot(cluster, slot, source, target):
    cluster.ask(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    keys = cluster.ask(source, "CLUSTER", "GETKEYSINSLOT", slot, 100)
    cluster.ask(source, "MIGRATE", *target.address, "", 0, 1000, "KEYS", *keys)
    for node in (target, source):
        cluster.ask(node, "CLUSTER", "SETSLOT", slot, "NODE", target.id)
    cluster.run(1000)


def test_a_replica_takes_over_with_a_snapshot_of_which_most_keys_have_migrated():
    cluster = Cluster(0, (1, 0, 0))
    primary, replica, target, _ = cluster.nodes
    fill(cluster, primary, 0, 20)
    fill(cluster, primary, 1, 10)
    cluster.ask(replica, "SAVE")
    move_slot(cluster, 0, primary, target)
    primary.kill()
    replica.kill()
    replica.start()
    primary.start()
    cluster.run(100)
    cluster.run_until(cluster.is_settled, "the shard serves")
    assert cluster.ask(cluster.owner_of(1), "CLUSTER", "COUNTKEYSINSLOT", 1) == 10


def test_a_snapshot_of_the_former_shard_does_not_count_although_its_keys_have_migrated_here():
    cluster = Cluster(0, (1, 0, 0), rdb_del_sync_files=True)
    former, replica, primary, _ = cluster.nodes
    fill(cluster, former, 0, 10)
    cluster.ask(replica, "SAVE")
    move_slot(cluster, 0, former, primary)
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(cluster.is_settled, "the replica has synced")
    assert not restarts_with_its_shards_data(cluster, replica)
    cluster.run_until(cluster.is_settled, "the replica has synced again")
    cluster.ask(replica, "SAVE")
    assert restarts_with_its_shards_data(cluster, replica)


@each_kind_of_file
def test_the_copy_of_an_empty_shard_counts_and_lost_files_do_not(files):
    cluster = Cluster(0, (1, 0, 0), **files)
    primary, replica = cluster.shards[0]
    cluster.ask(replica, "SAVE")
    assert restarts_with_its_shards_data(cluster, replica)
    primary.pause()
    replica.kill()
    lose_data_files(replica)
    replica.start()
    cluster.run(200)
    cluster.ask(replica, "SAVE")
    assert not restarts_with_its_shards_data(cluster, replica)


@each_kind_of_file
def test_the_files_of_a_former_primary_have_its_shard(files):
    """Its AOF began before it had a shard."""
    cluster = Cluster(0, (1, 0, 0), **files)
    primary, replica = cluster.shards[0]
    fill(cluster, primary, 0, 1)
    cluster.ask(primary, "SAVE")
    cluster.run(200)
    cluster.ask(primary, "DEL", f"{tag_of(0)}0")
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.server.is_primary and cluster.is_settled(), "the roles change")
    assert restarts_with_its_shards_data(cluster, primary)
    assert primary.server.replication.provenance.recorded_shard == replica.view.myself.shard_id


@each_kind_of_file
def test_a_primary_that_has_lost_its_files_does_not_record_its_shard(files):
    cluster = Cluster(0, (1, 0, 0), **files, cluster_replica_no_failover=True)
    primary, _ = cluster.shards[0]
    fill(cluster, primary, 0, 1)
    primary.kill()
    lose_data_files(primary)
    primary.start()
    cluster.run(500)
    cluster.ask(primary, "SAVE")
    assert not any(b"shoal-shard" in file.data for file in primary.storage.files.values())


def test_a_backup_of_another_cluster_becomes_the_data_of_the_shard_that_starts_from_it():
    old, cluster = Cluster(1, (0,)), Cluster(2, (1,), cluster_fast_failover="no")
    fill(old, old.nodes[0], 0, 10)
    old.ask(old.nodes[0], "SAVE")
    primary, replica = cluster.nodes
    primary.kill()
    primary.storage.files["dump.rdb"] = old.nodes[0].storage.files["dump.rdb"]
    primary.start()
    cluster.run_until(lambda: len(replica.server.keyspace) == 10 and cluster.is_settled(), "both have it")
    cluster.ask(replica, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: replica.server.is_primary and cluster.is_settled(), "the roles change")
    assert restarts_with_its_shards_data(cluster, primary)


@each_kind_of_file
def test_the_files_still_count_after_the_primary_has_announced_another_shard_id(files):
    """This happens when a primary is upgraded from Redis 7.0, for which the replica had made up an id."""
    cluster = Cluster(0, (1, 0, 0), **files)
    primary, replica = cluster.shards[0]
    fill(cluster, primary, 0, 1)
    cluster.ask(replica, "SAVE")
    primary.view.myself.shard_id = "f" * 40
    cluster.run_until(lambda: replica.view.myself.shard_id == "f" * 40, "the replica takes the id")
    assert restarts_with_its_shards_data(cluster, replica)


def test_a_snapshot_from_before_a_reset_does_not_count_in_another_shard():
    cluster = Cluster(0, (1, 0, 0), rdb_del_sync_files=True)
    former, replica, primary, _ = cluster.nodes
    fill(cluster, former, 0, 10)
    cluster.ask(replica, "SAVE")
    move_slot(cluster, 0, former, primary)
    cluster.ask(replica, "CLUSTER", "RESET")
    assert not replica.view.former_shard_ids
    cluster.ask(replica, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(lambda: len(replica.view.nodes) == 4 and cluster.is_settled(), "the nodes meet")
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(cluster.is_settled, "the replica has synced")
    assert not restarts_with_its_shards_data(cluster, replica)


def test_a_forgotten_replica_reports_no_loss_when_a_primary_that_never_knew_it_is_drained():
    cluster = Cluster(0, (1, 0, 0), slot_counts=(1, 8000, 8383), cluster_node_timeout=15_000)
    former, forgotten, target, _ = members = list(cluster.nodes)
    fill(cluster, former, 0, 10)
    for node in members:
        if node is not forgotten:
            cluster.ask(node, "CLUSTER", "FORGET", forgotten.id)
    successor = cluster.add_node("10.0.9.0")
    cluster.ask(successor, "CLUSTER", "MEET", *former.address)
    cluster.run(15_000)
    cluster.ask(successor, "CLUSTER", "REPLICATE", former.id)
    cluster.run(3000)
    assert forgotten.id not in successor.view.nodes
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: forgotten.view.myself.shard_primary.id == successor.id, "it follows")
    cluster.run(1000)
    cluster.ask(successor, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    cluster.run(20_000)
    assert forgotten.view.myself.shard_primary.id == target.id
    assert not [line for line in cluster.log if "discards" in line]


@pytest.mark.parametrize("has_missed_writes", [True, False], ids=["full sync", "partial resync"])
def test_a_replica_keeps_the_shard_id_under_a_successor_that_has_never_met_it(has_missed_writes):
    """That successor's pings have no shard ID. With a made-up one, nobody would follow this replica."""
    cluster = Cluster(
        0, (1, 0, 0), rdb_del_sync_files=True, repl_diskless_sync_delay=0, cluster_node_timeout=5000
    )
    primary, replica, *voters = cluster.nodes
    cluster.ask_all(primary, [("RPUSH", tag_of(0), "job"), ("WAIT", 1, 0)])
    cluster.connect(replica).send(("SHUTDOWN", "SAVE"))
    cluster.run(100)
    if has_missed_writes:
        fill(cluster, primary, 1, 10)
    successor = cluster.add_node("10.0.9.9")
    cluster.ask(successor, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(lambda: all(successor.id in node.view.nodes for node in cluster.alive), "it has joined")
    cluster.ask(successor, "CLUSTER", "REPLICATE", primary.id)
    cluster.run_until(cluster.is_settled, "it has synced")
    cluster.ask(successor, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: successor.server.is_primary and cluster.is_settled(), "it has taken over")
    cluster.ask(primary, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    cluster.network.cut([successor.host], [node.host for node in (primary, *voters)], BUS_PORT)
    replica.start()
    cluster.run(2000)
    assert cluster.ask(replica, "ROLE")[:4] == ["slave", *successor.address, "connected"]
    assert replica.id not in successor.view.nodes
    assert successor.server.statistics.snapshots_begun == has_missed_writes
    assert replica.view.myself.shard_id == successor.view.myself.shard_id

    successor.kill()
    cluster.network.heal()
    cluster.run_until(lambda: replica.server.is_primary and cluster.is_settled(), "the replica takes over")
    assert cluster.ask(replica, "LPOP", tag_of(0)) == "job"
    successor.start()
    cluster.run_until(cluster.is_settled, "the successor returns")
    assert [node.view.myself.shard_primary.id for node in (primary, successor)] == [replica.id] * 2


def test_a_replica_does_not_give_its_former_shards_id_to_an_empty_primary_that_has_never_met_it():
    cluster = Cluster(0, (1, 0, 0), repl_diskless_sync_delay=0, cluster_node_timeout=5000)
    former, replica, empty, _ = cluster.nodes
    cluster.ask_all(former, [("SET", tag_of(0), "value"), ("WAIT", 1, 0)])
    cluster.network.cut([empty.host], [replica.host], BUS_PORT)
    replica.view.nodes[empty.id].has_made_up_shard = True  # as after a ping without extensions
    cluster.ask(replica, "CLUSTER", "REPLICATE", empty.id)
    cluster.run(2000)
    assert cluster.ask(replica, "ROLE")[:4] == ["slave", *empty.address, "connected"]
    assert replica.view.myself.shard_id != former.view.myself.shard_id


def test_a_replica_takes_the_shard_id_of_an_empty_primary_that_has_never_met_it():
    cluster = Cluster(0, (0, 0, 0), repl_diskless_sync_delay=0, cluster_node_timeout=5000)
    primary, *voters = cluster.nodes
    replica = cluster.add_node("10.0.9.9")
    cluster.network.cut([primary.host], [node.host for node in voters], BUS_PORT)
    cluster.ask(replica, "CLUSTER", "MEET", *voters[0].address)
    cluster.run_until(lambda: primary.id in replica.view.nodes, "it has heard of the primary")
    cluster.run(500)
    cluster.ask(replica, "CLUSTER", "REPLICATE", primary.id)
    cluster.run(1000)
    cluster.ask_all(primary, [("RPUSH", tag_of(0), "job"), ("WAIT", 1, 0)])
    assert replica.id not in primary.view.nodes
    assert replica.view.myself.shard_id == primary.view.myself.shard_id

    primary.kill()
    cluster.network.heal()
    cluster.run_until(lambda: replica.server.is_primary and cluster.is_settled(), "the replica takes over")
    assert cluster.ask(replica, "LPOP", tag_of(0)) == "job"
    primary.start()
    cluster.run_until(cluster.is_settled, "the former primary returns")
    assert primary.view.myself.shard_primary.id == replica.id
