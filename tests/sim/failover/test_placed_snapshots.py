"""A snapshot that an operator has put into a node's folder is served or kept, and never just overwritten."""

from __future__ import annotations

from copy import deepcopy
from itertools import count

import pytest

from tests.sim.conditions.asking import why
from tests.sim.failover.restarts import SNAPSHOT, fill, kept_key_counts, stop, wait_for_sync
from tests.sim.nodes.cluster import Cluster, tag_of

AOF = {**SNAPSHOT, "appendonly": True}


def shard_with_backup(**directives):
    """The backup has ten keys, of which the shard has since deleted one."""
    cluster = Cluster(0, (1, 0, 0), **directives)
    primary, replica = cluster.shards[0]
    fill(cluster, primary, 0, 10)
    cluster.ask(primary, "SAVE")
    backup = deepcopy(primary.storage.files["dump.rdb"])
    cluster.ask_all(primary, [("DEL", f"{tag_of(0)}0"), ("WAIT", 1, 0), ("SAVE",)])
    cluster.run(200)
    return cluster, primary, replica, backup


def start_with(node, backup):
    node.storage.files["dump.rdb"] = deepcopy(backup)
    node.start()


def settle(cluster):
    cluster.run(200)
    cluster.run_until(cluster.is_settled, "the shard is in sync")
    cluster.run(500)


@pytest.mark.parametrize("files", [SNAPSHOT, AOF, {}], ids=["snapshot", "aof", "no save rules"])
@pytest.mark.parametrize("index", [0, 1], ids=["former primary", "replica"])
@pytest.mark.parametrize("is_clean", [True, False], ids=["stop", "crash"])
def test_a_node_that_follows_another_keeps_it_once(files, index, is_clean):
    cluster, _, _, backup = shard_with_backup(**files)
    node = cluster.shards[0][index]
    stop(cluster, node) if is_clean else node.kill()
    settle(cluster)
    start_with(node, backup)
    settle(cluster)
    assert kept_key_counts(node) == [10] and cluster.ask(node, "DBSIZE") == 9
    assert any("kept in dump.rdb.kept-1" in line and "shoal restore" in line for line in cluster.log)
    finding = why(cluster, node)["kept-copy"]
    assert "put into its folder" in finding["evidence"][0] and "shoal restore" in finding["advice"]
    node.kill()
    node.start()
    settle(cluster)
    assert kept_key_counts(node) == [10]


def test_it_is_kept_although_the_node_has_saved_and_restarted_before_its_sync():
    cluster, primary, replica, backup = shard_with_backup(**SNAPSHOT, cluster_fast_failover="no")
    stop(cluster, replica)
    stop(cluster, primary)
    start_with(replica, backup)
    cluster.run(100)
    stop(cluster, replica)
    primary.start()
    replica.start()
    wait_for_sync(cluster, primary, replica)
    assert kept_key_counts(replica) == [10]


def test_a_primary_serves_it_and_then_treats_it_as_its_own():
    cluster, primary, replica, backup = shard_with_backup(**SNAPSHOT)
    stop(cluster, replica)
    stop(cluster, primary)
    start_with(primary, backup)
    start_with(replica, backup)
    settle(cluster)
    assert [cluster.ask(node, "DBSIZE") for node in (primary, replica)] == [10, 10]
    primary.kill()
    settle(cluster)
    cluster.ask(replica, "INCR", tag_of(0))
    primary.start()
    settle(cluster)
    assert kept_key_counts(primary) == kept_key_counts(replica) == []


@pytest.mark.parametrize("files", [SNAPSHOT, AOF], ids=["snapshot", "aof"])
def test_a_crash_at_any_step_of_a_save_leaves_no_copy(files):
    cluster, primary, replica, _ = shard_with_backup(**files)
    for last_step in count():
        steps = count()
        replica.before_disk_change = lambda node, _: next(steps) == last_step and node.kill()  # noqa: B023
        cluster.connect(replica).exchange([("BGSAVE",)], lambda replies: None)
        cluster.run(300)
        replica.before_disk_change = lambda node, operation: None
        if replica.is_alive:
            break
        cluster.ask(primary, "INCR", tag_of(0))
        replica.start()
        settle(cluster)
    assert last_step > 1 and kept_key_counts(replica) == []


def test_a_backup_under_another_name_does_not_outdate_the_nodes_own_file():
    cluster, primary, replica, _ = shard_with_backup(**SNAPSHOT, enable_protected_configs="yes")
    commands = [("SAVE",), ("CONFIG", "SET", "dbfilename", "backup.rdb"), ("SAVE",)]
    assert cluster.ask_all(replica, commands) == ["OK"] * 3
    cluster.run(200)
    replica.kill()
    cluster.ask(primary, "INCR", tag_of(0))
    replica.start()
    settle(cluster)
    assert kept_key_counts(replica) == []
