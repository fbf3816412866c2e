"""A replica saves its keys aside before it copies an unrelated dataset, and only then."""

from __future__ import annotations

from copy import deepcopy
from itertools import count

import pytest

from tests.sim.failover.restarts import (
    FILES,
    SNAPSHOT,
    each_kind_of_file,
    fill,
    kept_key_counts,
    restart_empty_and_serve,
    stop,
    wait_for_sync,
)
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.unit.server.client import fields


def shard_with_keys(**directives):
    cluster = Cluster(0, (1, 0, 0), cluster_fast_failover="no", repl_backlog_size=16384, **directives)
    fill(cluster, cluster.nodes[0], 0, 10)
    return cluster, *cluster.shards[0]


def cut_off(cluster, replica):
    others = [node.host for node in cluster.nodes if node is not replica]
    cluster.network.cut([replica.host], others)
    cluster.network.cut(others, [replica.host])


def lose_the_primary_during_a_cut(cluster, primary, replica, new_keys=0):
    cut_off(cluster, replica)
    restart_empty_and_serve(cluster, primary, new_keys)
    cluster.network.heal()


def status(cluster, node):
    info = fields(cluster.ask(node, "INFO", "persistence"))
    return info.get("rdb_kept_copies"), info.get("rdb_last_kept_copy_status")


@each_kind_of_file
@pytest.mark.parametrize("new_keys", [0, 30])
def test_a_replica_that_was_down_keeps_its_keys_whatever_the_primary_has_written_since(files, new_keys):
    cluster, primary, replica = shard_with_keys(**files)
    stop(cluster, replica)
    restart_empty_and_serve(cluster, primary, new_keys)
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [10] and cluster.ask(replica, "DBSIZE") == new_keys
    assert any("kept in dump.rdb.kept-1" in line and "shoal restore" in line for line in cluster.log)
    cluster.run(1000)
    replica.kill()
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [10] and status(cluster, replica) == ("1", "ok")
    del replica.storage.files["dump.rdb.kept-1"]
    cluster.run(200)
    assert status(cluster, replica) == (None, None)


@pytest.mark.parametrize("is_diskless", [True, False])
def test_keys_that_are_only_in_memory_are_kept_and_writes_during_the_save_arrive(is_diskless):
    cluster, primary, replica = shard_with_keys(repl_diskless_sync=is_diskless)
    replica.storage.latency_ms = 500
    lose_the_primary_during_a_cut(cluster, primary, replica)
    cluster.run_until(lambda: replica.server.replication.last_copy.is_saving, "the replica saves")
    cluster.ask(primary, "INCR", tag_of(0))
    wait_for_sync(cluster, primary, replica)
    cluster.run(100)
    assert kept_key_counts(replica) == [10]
    assert cluster.ask_all(replica, [("READONLY",), ("GET", tag_of(0)), ("DBSIZE",)]) == ["OK", "1", 1]
    assert fields(cluster.ask(primary, "INFO", "stats"))["sync_full"] == "1"


def test_a_link_that_breaks_during_the_save_causes_no_second_copy():
    cluster, primary, replica = shard_with_keys()
    replica.storage.latency_ms = 500
    lose_the_primary_during_a_cut(cluster, primary, replica)
    cluster.run_until(lambda: replica.server.replication.last_copy.is_saving, "the replica saves")
    assert cluster.ask(primary, "CLIENT", "KILL", "TYPE", "REPLICA") == 1
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [10]


@each_kind_of_file
def test_flushall_on_the_primary_leaves_no_copy(files):
    cluster, primary, replica = shard_with_keys(**files)
    stop(cluster, replica)
    cluster.ask_all(primary, [("SET", tag_of(0), "x" * 100_000), ("FLUSHALL",)])
    cluster.run(200)
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert fields(cluster.ask(primary, "INFO", "stats"))["sync_full"] == "2"
    assert kept_key_counts(replica) == [] and cluster.ask(replica, "DBSIZE") == 0


@each_kind_of_file
def test_restarts_that_change_the_replication_ids_leave_no_copy(files):
    cluster, primary, replica = shard_with_keys(**files)
    stop(cluster, replica)
    cluster.ask(primary, "DEL", *(f"{tag_of(0)}{number}" for number in range(9)))
    for _ in range(2):
        stop(cluster, primary)
        primary.start()
        cluster.run(100)
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [] and cluster.ask(replica, "DBSIZE") == 1


@pytest.mark.parametrize(("other_keys", "kept"), [(0, [10]), (5, [])])
def test_a_replica_that_changes_shards_keeps_a_copy_only_if_most_keys_go(other_keys, kept):
    cluster, _, replica = shard_with_keys()
    other = cluster.shards[1][0]
    if other_keys:
        fill(cluster, other, next(iter(other.view.myself.slots())), other_keys)
    cluster.ask(replica, "CLUSTER", "REPLICATE", other.id)
    wait_for_sync(cluster, other, replica)
    assert kept_key_counts(replica) == kept


@pytest.mark.parametrize("files", [{}, SNAPSHOT], ids=["memory", "snapshot"])
@pytest.mark.parametrize("remedy", ["room", "directive"])
def test_with_a_full_disk_the_replica_holds_on_to_its_keys(files, remedy):
    cluster, primary, replica = shard_with_keys(**files)
    replica.storage.free_bytes = 0
    lose_the_primary_during_a_cut(cluster, primary, replica)
    cluster.run(10_000)
    assert cluster.ask(replica, "DBSIZE") == 10 and status(cluster, replica) == ("0", "err")
    assert any("cannot keep its 10 keys aside" in line and "No space" in line for line in cluster.log)
    assert not any(".kept-" in name for name in replica.storage.files)
    if remedy == "room":
        replica.storage.free_bytes = None
    else:
        cluster.ask(replica, "CONFIG", "SET", "replica-kept-copies", 0)
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == ([10] if remedy == "room" else [])


@pytest.mark.parametrize("is_cache", [False, True])
def test_no_copy_is_overwritten_and_only_a_cache_goes_on_without_one(is_cache):
    cluster, primary, replica = shard_with_keys(replica_kept_copies=2, **({} if is_cache else SNAPSHOT))
    for new_keys in (1, 2):
        lose_the_primary_during_a_cut(cluster, primary, replica, new_keys)
        wait_for_sync(cluster, primary, replica)
    lose_the_primary_during_a_cut(cluster, primary, replica, 3)
    cluster.run(5000)
    assert kept_key_counts(replica) == [10, 1] and cluster.ask(replica, "DBSIZE") == (3 if is_cache else 2)
    assert any("it has 2 copies already" in line for line in cluster.log)
    del replica.storage.files["dump.rdb.kept-2"]
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == ([10] if is_cache else [10, 2])


@pytest.mark.parametrize("files", [FILES["snapshot"], FILES["aof"]], ids=["snapshot", "aof"])
def test_a_power_failure_at_any_disk_operation_leaves_a_copy(files):
    cluster, primary, replica = shard_with_keys(**files)
    stop(cluster, replica)
    restart_empty_and_serve(cluster, primary)
    files_at_stop = replica.storage.files
    for fatal in count():
        replica.storage.files = deepcopy(files_at_stop)
        replica.storage.write_back()
        operations = count()

        def fail(node, operation, fatal=fatal, operations=operations):
            state = node.server.replication.last_copy
            if (state.is_saving or state.files) and next(operations) == fatal:
                node.kill(loses_power=True)

        replica.before_disk_change = fail
        replica.start()
        cluster.run(1000)
        cluster.ask_all(primary, [("SET", tag_of(0), 1), ("DEL", tag_of(0))])  # the replica saves nodes.conf
        cluster.run(500)
        if replica.is_alive:
            assert fatal > 6
            return
        replica.start()
        wait_for_sync(cluster, primary, replica)
        assert set(kept_key_counts(replica)) == {10}
        replica.kill()
        cluster.run(100)


def lose_a_saved_write_in_a_failover(cluster):
    """Return the former primary, once it has synced from the replica that has replaced it."""
    primary = cluster.owner_of(0)
    others = [node for node in cluster.nodes if node is not primary]
    cluster.network.cut([primary.host], [node.host for node in others])
    assert cluster.ask_all(primary, [("INCR", f"{tag_of(0)}lost"), ("SAVE",)]) == [1, "OK"]
    cluster.run_until(lambda: primary.view.state_ok is False, "it notices the partition")
    (successor,) = (node for node in cluster.shards[0] if node is not primary)
    cluster.run_until(lambda: successor.server.is_primary, "the replica takes over")
    cluster.network.heal()
    wait_for_sync(cluster, successor, primary)
    return primary


@each_kind_of_file
def test_a_deposed_primary_keeps_the_writes_that_only_its_files_have(files):
    cluster = Cluster(0, (1, 0, 0), **files)
    fill(cluster, cluster.nodes[0], 0, 5)
    assert kept_key_counts(lose_a_saved_write_in_a_failover(cluster)) == [6]


def test_such_copies_stop_no_sync_and_leave_a_name_for_the_last_copy_of_a_dataset():
    cluster = Cluster(0, (1, 0, 0), appendonly=True)
    for _ in range(6):
        lose_a_saved_write_in_a_failover(cluster)
    assert [kept_key_counts(node) for node in cluster.shards[0]] == [[1, 1], [1, 1]]
