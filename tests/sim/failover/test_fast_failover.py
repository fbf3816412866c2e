"""A fast failover loses no write that waiting would have kept."""

from __future__ import annotations

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT, PORT

pytestmark = pytest.mark.smoke

KEY = f"{tag_of(0)}key"
TIMEOUT_MS = 5000


def cluster_with_a_key(**directives):
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=TIMEOUT_MS, **directives)
    primary, replica = cluster.shards[0]
    assert cluster.ask_all(primary, [("SET", KEY, "old"), ("WAIT", 1, 0)]) == ["OK", 1]
    return cluster, primary, replica


@pytest.mark.parametrize(("setting", "survivor"), [("auto", "new"), ("no", "new"), ("yes", "old")])
def test_a_primary_with_an_aof_restarts_with_the_writes_that_its_replica_lacks(setting, survivor):
    cluster, primary, replica = cluster_with_a_key(appendonly=True, cluster_fast_failover=setting)
    cluster.ask(replica, "CONFIG", "SET", "appendonly", "no")  # only the primary's counts
    cluster.network.cut([primary.host], [replica.host], PORT)
    cluster.ask(primary, "SET", KEY, "new")
    for socket in cluster.network.sockets_of(primary.host):
        if socket.port == PORT:
            socket.reset()
    primary.kill()
    cluster.network.heal()
    cluster.run(1000)
    primary.start()
    cluster.run_until(cluster.is_settled, "the shard has one primary")
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == survivor


@pytest.mark.parametrize("command", ["SAVE", "BGSAVE"])
def test_a_primary_restarts_with_a_snapshot_that_is_ahead_of_its_replica(command):
    cluster, primary, replica = cluster_with_a_key()
    cluster.network.cut([primary.host], [replica.host], PORT)
    cluster.ask_all(primary, [("SET", KEY, "new"), (command,)])
    cluster.run_until(lambda: primary.server.rdb.saves, "it has saved", every_ms=1)
    for socket in cluster.network.sockets_of(primary.host):
        if socket.port == PORT:
            socket.reset()
    primary.kill()
    cluster.network.heal()
    cluster.run(1000)
    primary.start()
    cluster.run_until(cluster.is_settled, "the shard has one primary")
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "new"


@pytest.mark.parametrize("is_isolated", [False, True], ids=["from its primary", "from all"])
@pytest.mark.parametrize("returns", [False, True], ids=["stays down", "returns"])
def test_a_replica_that_was_cut_off_during_the_snapshot_waits_for_the_node_timeout(is_isolated, returns):
    cluster, primary, replica = cluster_with_a_key()
    peers = [node for node in cluster.nodes if node is not replica] if is_isolated else [primary]
    cluster.network.cut([node.host for node in peers], [replica.host])
    cluster.ask_all(primary, [("SET", KEY, "new"), ("SAVE",)])
    cluster.run(20)
    for socket in cluster.network.sockets_of(primary.host):
        socket.reset()
    primary.kill()
    cluster.network.heal()
    cluster.run(1000)
    assert not replica.server.is_primary
    if returns:
        primary.start()
        cluster.run_until(cluster.is_settled, "the shard has one primary")
        assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "new"
    else:
        cluster.run(TIMEOUT_MS)
        assert replica.server.is_primary


def test_a_replica_that_has_all_of_the_snapshot_takes_over_at_once():
    cluster, primary, replica = cluster_with_a_key(save=((3600, 1),))
    cluster.ask(primary, "SAVE")
    cluster.run(20)
    primary.kill()
    cluster.run(200)
    assert replica.server.is_primary


@pytest.mark.parametrize("has_aof", [True, False])
def test_config_set_appendonly_decides_about_the_next_failover(has_aof):
    cluster, primary, replica = cluster_with_a_key(appendonly=not has_aof)
    cluster.ask(primary, "CONFIG", "SET", "appendonly", "yes" if has_aof else "no")
    cluster.run(200)
    primary.kill()
    cluster.run(1000)
    assert replica.server.is_primary != has_aof
    cluster.run_until(lambda: replica.server.is_primary, "the node timeout has passed")


def test_a_primary_that_was_replaced_behind_its_proxy_accepts_no_write():
    cluster, primary, replica = cluster_with_a_key()
    cluster.network.stop_proxy(primary.host)
    cluster.run(1500)
    assert replica.server.is_primary
    cluster.network.cut([primary.host], [node.host for node in cluster.nodes], BUS_PORT)
    cluster.network.start_proxy(primary.host)
    assert str(*cluster.ask_all(primary, [("SET", KEY, "lost")])).startswith("CLUSTERDOWN")
    cluster.network.heal()
    cluster.run_until(cluster.is_settled, "the primary follows its successor")
    assert cluster.owner_of(0) is replica


def test_the_restarted_primary_gets_its_copy_without_the_delay_of_a_full_sync():
    cluster = Cluster(0, (1, 0, 0), cluster_node_timeout=5000)
    primary, replica = cluster.shards[0]
    cluster.ask(replica, "CONFIG", "SET", "repl-diskless-sync-delay", 5)
    cluster.ask_all(primary, [("SET", tag_of(0), "kept"), ("WAIT", 1, 0)])
    cluster.run(200)
    primary.kill()
    cluster.run(500)
    primary.start()
    cluster.run(1000)
    replica.kill()
    cluster.run_until(lambda: primary.server.is_primary and primary.view.state_ok, "it takes over again")
    assert cluster.ask(primary, "GET", tag_of(0)) == "kept"


def test_a_primary_with_an_aof_keeps_serving_while_all_other_nodes_restart():
    cluster = Cluster(0, (1, 0, 0), appendonly=True, cluster_node_timeout=5000)
    primary, *others = cluster.nodes
    cluster.ask(primary, "SET", tag_of(0), "first")
    for node in others:
        node.kill()
    cluster.run(1000)
    assert cluster.ask(primary, "SET", tag_of(0), "second") == "OK"
