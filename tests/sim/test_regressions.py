"""Bugs of the kind that seeded runs find, as short scenarios. A seed's run changes with the product."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.runs import cpu_limit

KEY = f"{tag_of(0)}key"


def test_a_paused_write_does_not_hang_a_shutdown_that_times_out():
    cluster = Cluster(0, (1,), shutdown_timeout=1)
    primary, replica = cluster.nodes
    replica.pause()
    cluster.ask(primary, "SET", KEY, "the replica lacks this")
    primary.terminate()
    cluster.run_until(lambda: primary.server.pause.shutdown_until_ms, "the shutdown waits")
    with cpu_limit(10):
        assert cluster.ask_all(primary, [("SET", KEY, "paused")]) == []
    assert not primary.is_alive


@pytest.mark.parametrize("files", [{"appendonly": True}, {"save": ((3600, 1),)}])
def test_a_reset_replica_does_not_restart_with_its_old_keys(files):
    cluster = Cluster(0, (1,), **files)
    primary, replica = cluster.nodes
    cluster.run(100)
    cluster.ask_all(primary, [("SET", KEY, "value"), ("WAIT", 1, 0)])
    replica.fsync_aof()
    cluster.ask(replica, "SAVE")
    cluster.ask(replica, "CLUSTER", "RESET")
    cluster.run(10)
    replica.kill(loses_power=True)
    replica.start()
    assert (cluster.ask(replica, "DBSIZE"), replica.view.myself.slot_count) == (0, 0)


def test_a_second_manual_failover_does_not_release_the_paused_writes():
    cluster = Cluster(0, (2, 0, 0), cluster_node_timeout=5000, cluster_allow_replica_migration=False)
    primary, first, second = cluster.shards[0]
    cluster.network.cut([first.host, second.host], [shard[0].host for shard in cluster.shards[1:]])
    cluster.ask(first, "CLUSTER", "FAILOVER")
    cluster.run(20)
    writer = cluster.connect(primary)
    writer.send(("SET", KEY, "the first replica would win without this"))
    cluster.run(20)
    cluster.ask(second, "CLUSTER", "FAILOVER")
    cluster.run(20)
    assert sum("Manual failover requested" in line for line in cluster.log) == 2
    assert writer.replies == []


def test_a_node_starts_after_a_power_failure_at_the_beginning_of_a_rewrite():
    cluster = Cluster(0, (0,), appendonly=True)
    (node,) = cluster.nodes
    node.storage.latency_ms = 5000
    cluster.ask_all(node, [("SET", KEY, "whole"), ("SET", KEY, "torn"), ("BGREWRITEAOF",)])
    old, new = (node.storage.files[f"appendonlydir/appendonly.aof.{at}.incr.aof"] for at in (1, 2))
    node.storage.latency_ms = 1
    cluster.ask(node, "SET", KEY, "later")
    cluster.run(2000)
    node.kill()
    assert old.durable_size == new.durable_size == 0
    del old.data[-3:], new.data[:]
    node.start()
    cluster.run_until(cluster.is_settled, "the node serves")
    assert cluster.ask(node, "GET", KEY) == "whole"


def test_a_restart_makes_the_loaded_aof_durable():
    cluster = Cluster(0, (0,), appendonly=True, appendfsync="no")
    (node,) = cluster.nodes
    cluster.ask(node, "SET", KEY, "value")
    node.kill()
    node.start()
    increment = node.storage.files["appendonlydir/appendonly.aof.1.incr.aof"]
    assert increment.durable_size == len(increment.data) > 0


def test_a_full_sync_does_not_leave_an_aof_error_behind():
    cluster = Cluster(0, (1,), appendonly=True)
    primary, replica = cluster.nodes
    cluster.run(100)
    replica.storage.free_bytes = 0
    cluster.ask(primary, "SET", KEY, "value")
    cluster.run_until(lambda: replica.server.aof.write_error, "the replica cannot append")
    cluster.ask_all(primary, [("DEBUG", "CHANGE-REPL-ID"), ("CLIENT", "KILL", "TYPE", "replica")])
    cluster.run_until(lambda: not replica.server.aof.is_whole, "the full sync ends")
    replica.storage.free_bytes = None
    cluster.run_until(lambda: replica.server.aof.is_whole, "the rewrite ends")
    cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert cluster.ask(replica, "SET", KEY, "new") == "OK"
