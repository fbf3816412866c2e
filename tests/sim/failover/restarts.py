"""Restarts simulated nodes with or without their data files, and inspects what they kept."""

from __future__ import annotations

import pytest

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.persistence.rdb_loader import RdbLoader
from tests.sim.durable.durable_shard import KEY, shut_down
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster, tag_of

LONGER_THAN_THE_WAIT_MS = 8 * NODE_TIMEOUT_MS

SNAPSHOT = {"save": ((3600, 1),)}
FILES = {
    "snapshot": SNAPSHOT,
    "aof": {"appendonly": True},
    "aof of commands": {"appendonly": True, "aof_use_rdb_preamble": False},
}
each_kind_of_file = pytest.mark.parametrize("files", FILES.values(), ids=FILES)


def start(files, **directives):
    """Return the cluster, the first shard's primary and replica, and the two other voters."""
    cluster = Cluster(1, (1, 0, 0), **files, **directives)
    primary, replica, *voters = cluster.nodes
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    cluster.run(500)
    return cluster, primary, replica, voters


def stop_in_turn(cluster, *nodes, gap_ms=50):
    """Stop each node when the last packets of the one before it have arrived."""
    for node in nodes:
        shut_down(cluster, node)
        cluster.run(gap_ms)


def fill(cluster, primary, slot, count):
    writes = [("SET", f"{tag_of(slot)}{number}", "kept") for number in range(count)]
    assert cluster.ask_all(primary, [*writes, ("WAIT", 1, 100)])[0] == "OK"


def restarts_with_its_shards_data(cluster, replica):
    """What the node concludes from its files alone."""
    cluster.run(200)
    replica.kill()
    conclusions = []
    replica.on_start = lambda node: conclusions.append(node.cluster.machine._context.has_shard_data)
    replica.start()
    cluster.run_until(lambda: conclusions, "the node has loaded its files")
    assert replica.view.myself.is_replica
    return conclusions[0]


def lose_data_files(node):
    node.storage.files = {"nodes.conf": node.storage.files["nodes.conf"]}


def stop(cluster, node):
    node.terminate()
    cluster.run_until(lambda: not node.is_alive, "the node stops")


def restart_empty_and_serve(cluster, primary, new_keys=0):
    primary.kill()
    lose_data_files(primary)
    primary.start()
    cluster.run(LONGER_THAN_THE_WAIT_MS)
    cluster.run_until(lambda: primary.view.state_ok and not primary.view.refuses_psync, "it gives up")
    if new_keys:
        fill(cluster, primary, 1, new_keys)


def wait_for_sync(cluster, primary, replica):
    ours, theirs = replica.server.replication.history, primary.server.replication.history
    cluster.run_until(lambda: ours.replid == theirs.replid and cluster.is_settled(), "the replica has synced")


def kept_key_counts(node):
    counts = []
    for name, file in sorted(node.storage.files.items()):
        if ".kept-" in name and name[-1].isdigit():
            loader = RdbLoader(Keyspace(1))
            loader.feed(bytes(file.data))
            assert loader.reader.finished
            counts.append(loader.loaded)
    return counts


def never_fail_over(cluster, replica):
    """Set `cluster-replica-no-failover`, also for later starts."""
    cluster.ask(replica, "CONFIG", "SET", "cluster-replica-no-failover", "yes")
    replica._directives["cluster_replica_no_failover"] = True
