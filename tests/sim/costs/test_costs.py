"""The meter counts what Redis would have spared, and nothing that protects a write."""

from __future__ import annotations

from collections import Counter

import pytest

from shoal.cluster.health import records
from shoal.cluster.state.positions import Order
from shoal.node.replication.history import History
from shoal.node.server.replication.replication import Replication
from tests.sim.__main__ import summarize
from tests.sim.costs.full_syncs import OTHER, OWN_ID
from tests.sim.costs.meter import FULL_SYNCS, WAITS, Cost
from tests.sim.costs.trial import AOF, CACHE, SNAPSHOTS, MeteredCluster
from tests.sim.failover.restarts import lose_data_files, never_fail_over
from tests.sim.harness.runs import Result, Settings

TIMEOUT_MS = 2000
LONG_MS = 4 * TIMEOUT_MS


def start(files, replicas=(1, 0, 0), **directives):
    cluster = MeteredCluster(1, replicas, cluster_node_timeout=TIMEOUT_MS, **files, **directives)
    return cluster, *cluster.shards[0]


def is_down(cluster):
    return not any(node.view.state_ok for node in cluster.alive)


def write_alone_and_stop(cluster, primary, replica):
    """Let the primary save a write that its replica lacks."""
    port = primary.address[1]
    cluster.network.cut([primary.host], [replica.host], port)
    cluster.write([primary])
    for socket in cluster.network.sockets_of(replica.host):
        if socket.port == port:
            socket.reset()
    cluster.stop([primary])
    cluster.network.heal()


def test_an_idle_cluster_that_was_stopped_in_order_needs_no_replica():
    cluster, _, replica = start(SNAPSHOTS, (1, 1, 1))
    primaries, replicas = zip(*cluster.shards, strict=True)
    cluster.stop(primaries, gap_ms=200)
    cluster.stop(replicas, gap_ms=200)
    cluster.start(node for node in cluster.nodes if node is not replica)
    cluster.run(LONG_MS)
    assert not (cluster.counts[WAITS] or is_down(cluster))


@pytest.mark.smoke
def test_a_cache_need_not_wait_for_a_dead_replica():
    cluster, primary, replica = start(CACHE)
    replica.kill()
    cluster.run(TIMEOUT_MS)
    cluster.stop([primary])
    primary.start()
    cluster.run(2 * LONG_MS)
    assert not is_down(cluster)
    assert not cluster.counts[WAITS]


def test_a_clean_restart_of_an_idle_primary_needs_no_full_sync():
    cluster, primary, replica = start(SNAPSHOTS)
    before = replica.server.replication.psync_server.requested_full_syncs
    cluster.stop([primary], gap_ms=200)
    cluster.settle()
    synced = sum(node.server.replication.psync_server.requested_full_syncs for node in (primary, replica))
    assert cluster.counts[FULL_SYNCS] == synced - before == 0


def test_a_wait_for_a_successor_that_has_taken_no_write_is_needless(monkeypatch):
    cluster, primary, replica = start(SNAPSHOTS, cluster_fast_failover="yes")
    cluster.stop([primary, replica], gap_ms=200)
    monkeypatch.setattr(records, "compare", lambda context, record: Order.UNKNOWN)
    primary.start()
    cluster.run(LONG_MS)
    assert cluster.counts[WAITS] == 1


def test_a_full_sync_for_an_unused_replication_id_is_needless(monkeypatch):
    monkeypatch.setattr(History, "is_idle_since_fork", lambda history: False)
    monkeypatch.setattr(Replication, "return_to_snapshot", lambda replication: False)
    cluster, primary, _ = start(SNAPSHOTS, cluster_fast_failover="yes")
    cluster.stop([primary], gap_ms=200)
    cluster.settle()
    assert cluster.counts[Cost(FULL_SYNCS, OWN_ID)] == 1


def test_a_wait_for_a_successor_that_has_taken_a_write_is_not_needless():
    cluster, primary, replica = start(SNAPSHOTS, cluster_fast_failover="yes")
    primary.kill()
    cluster.run_until(lambda: replica.view.myself.slot_count and replica.view.state_ok, "it takes over")
    cluster.write([replica])
    cluster.stop([replica])
    primary.start()
    cluster.run(LONG_MS)
    assert is_down(cluster)
    assert not cluster.counts[WAITS]


@pytest.mark.parametrize("files", [SNAPSHOTS, AOF], ids=["snapshots", "aof"])
def test_a_wait_for_a_primary_is_needless_only_once_its_last_write_is_gone(files):
    """Redis would elect the replica, which has stayed up."""
    cluster, primary, replica = start(files, shutdown_timeout=0)
    write_alone_and_stop(cluster, primary, replica)
    cluster.run(LONG_MS)
    assert is_down(cluster)
    assert not cluster.counts[WAITS]
    lose_data_files(primary)
    cluster.run(LONG_MS)
    assert cluster.counts[WAITS] == 1


def test_a_wait_that_redis_has_too_is_not_needless():
    cluster, primary, replica = start(CACHE)
    never_fail_over(cluster, replica)
    primary.kill()
    cluster.run(LONG_MS)
    assert is_down(cluster)
    assert not cluster.counts[WAITS]


def test_a_wait_beside_a_replica_that_all_have_forgotten_is_not_needless():
    cluster, primary, replica = start(SNAPSHOTS, cluster_fast_failover="no")
    for node in cluster.nodes:
        if node is not replica:
            assert cluster.ask(node, "CLUSTER", "FORGET", replica.id) == "OK"
    cluster.run(200)
    cluster.stop([primary])
    cluster.run(3 * LONG_MS)
    assert not replica.server.is_primary
    assert not cluster.counts[WAITS]


def test_a_full_sync_that_discards_a_write_is_not_needless():
    cluster, primary, replica = start(SNAPSHOTS, shutdown_timeout=0)
    write_alone_and_stop(cluster, primary, replica)
    cluster.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    cluster.run_until(lambda: replica.server.is_primary, "it takes over")
    cluster.settle()
    assert replica.server.replication.psync_server.requested_full_syncs == 1
    assert not cluster.counts[FULL_SYNCS]


def test_a_full_sync_from_a_known_position_is_needless(monkeypatch):
    cluster, primary, replica = start(SNAPSHOTS)
    monkeypatch.setattr(type(primary.server.replication.psync_server), "psync", _always_sync_in_full)
    cluster.ask(replica, "CLIENT", "KILL", "TYPE", "MASTER")
    cluster.run(1000)
    assert cluster.counts[Cost(FULL_SYNCS, OTHER)] == 1


def _always_sync_in_full(server, session, replid, offset):
    server._begin_full_sync(server.replica_of(session))


def test_the_totals_name_each_cause_with_a_seed(capsys):
    counts = Counter({"seeds": 1, WAITS: 2, Cost(WAITS, "a reason"): 2})
    assert summarize([Result(False, counts, "", [], "replay it")]) == 0
    assert "2 needless waits 2 times: a reason replay it" in " ".join(capsys.readouterr().out.split())


@pytest.mark.parametrize("seed", range(6))
def test_a_cluster_settles_after_restarts_without_a_needless_cost(seed):
    result = Settings(preset="restarts").run(seed)
    assert not result.problem
    assert not result.counts[WAITS] and not result.counts[FULL_SYNCS]
