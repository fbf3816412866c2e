"""Durable mode with a node that lacks the directive."""

import pytest
from hiredis import ReplyError

from shoal.cluster.durable import missing_directive
from tests.sim.durable.durable_shard import (
    KEY,
    cut_replication,
    durable_cluster,
    first_read,
    set_mode,
    wait_for_members,
)


def restart_without_directive(node):
    node.kill()
    node._directives["cluster_durable_replicas"] = 0
    node.start()


def wait_until_off(cluster, *nodes):
    cluster.run_until(lambda: all(node.server.durable is None for node in nodes), "the mode is off")
    assert not any(node.nodes_conf.load().promised_term.number for node in nodes)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_lagging_replica_without_the_directive_does_not_take_over(restarts):
    cluster, primary, good, plain = durable_cluster()
    if restarts:
        restart_without_directive(plain)
    else:
        set_mode(cluster, 0, plain)
    cluster.run(1500)
    cut_replication(cluster, primary, plain)
    cluster.ask(primary, "SET", KEY, "confirmed")
    good.pause()
    primary.kill(loses_power=True)
    cluster.run(8000)
    assert not plain.server.is_primary
    good.resume()
    assert first_read(cluster) == "confirmed"


def test_a_new_replica_without_the_directive_refuses_every_manual_failover():
    cluster, primary, replica = durable_cluster(1)
    plain = cluster.add_node("10.0.9.9")
    restart_without_directive(plain)
    cluster.ask(plain, "CLUSTER", "MEET", *primary.address)
    cluster.run_until(lambda: primary.id in plain.view.nodes, "the nodes meet")
    cluster.ask(plain, "CLUSTER", "REPLICATE", primary.id)
    cluster.run(3000)
    for mode in [(), ("FORCE",), ("TAKEOVER",)]:
        with pytest.raises(ReplyError, match="lacks cluster-durable-replicas"):
            cluster.ask(plain, "CLUSTER", "FAILOVER", *mode)
    set_mode(cluster, 1, plain)
    wait_for_members(cluster, [primary, replica, plain])
    cluster.ask(plain, "CLUSTER", "FAILOVER")
    cluster.run_until(lambda: plain.server.is_primary, "it takes over")


@pytest.mark.parametrize("is_behind", [False, True])
def test_a_primary_that_restarts_without_the_directive_is_replaced(is_behind):
    cluster, primary, _ = durable_cluster(1, cluster_fast_failover=False)
    cluster.ask(primary, "SET", KEY, "old" if is_behind else "confirmed")
    cluster.ask(primary, "SAVE")
    if is_behind:
        cluster.ask(primary, "SET", KEY, "confirmed")
    restart_without_directive(primary)
    assert first_read(cluster) == "confirmed"
    assert not primary.server.is_primary


@pytest.mark.parametrize("has_aof", [False, True])
def test_restarts_without_the_directive_turn_the_mode_off(has_aof):
    cluster, primary, replica = durable_cluster(1, appendonly=has_aof, cluster_fast_failover=False)
    cluster.ask(primary, "SET", KEY, "confirmed")
    restart_without_directive(replica)
    cluster.run(1500)
    restart_without_directive(primary)
    wait_until_off(cluster, primary, replica)
    assert first_read(cluster) == "confirmed"


@pytest.mark.parametrize("says_so", [False, True])
def test_a_replica_takes_over_again_once_its_primary_has_left_the_mode(says_so, monkeypatch):
    if not says_so:
        monkeypatch.setattr(missing_directive, "report_mode_off", lambda context, node: None)
    cluster, primary, replica = durable_cluster(1)
    set_mode(cluster, 0, replica)
    cluster.run(20_000)
    assert cluster.ask(primary, "SET", KEY, "x") == "OK"
    set_mode(cluster, 0, primary)
    cluster.run(200)
    assert (replica.server.durable is None) == says_so
    wait_until_off(cluster, primary, replica)
    primary.kill()
    assert first_read(cluster) == "x"


def test_turning_the_mode_off_frees_a_shard_that_has_lost_too_many_nodes():
    cluster, primary, survivor, other = durable_cluster()
    cluster.ask(primary, "SET", KEY, "x")
    primary.kill()
    other.kill()
    cluster.run(5000)
    set_mode(cluster, 0, survivor)
    assert first_read(cluster) == "x"
