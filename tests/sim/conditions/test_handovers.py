"""A primary that answers on the bus, but cannot work with the others on the client ports."""

import pytest

from tests.sim.conditions.clusters import restart_cut_off, sharing
from tests.sim.durable.durable_shard import KEY, cut_replication
from tests.sim.failover.unfit_primary import assert_nothing_happens, logged, primaries, start
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import PORT


def assert_replaced(cluster, replicas, value="before"):
    cluster.run_until(lambda: primaries(replicas), "a replica takes over")
    cluster.run(1500)
    (successor,) = primaries(replicas)
    assert logged(cluster, "to take over, because")
    assert cluster.ask(successor, "GETSET", KEY, "after") == value
    return successor


@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize("lagging", [0, 1])
def test_a_primary_that_cannot_catch_up_hands_over_every_confirmed_write(durable, lagging):
    cluster, primary, *replicas = sharing(cluster_durable_replicas=durable)
    cut_replication(cluster, primary, replicas[lagging])
    assert cluster.ask_all(primary, [("SET", KEY, "last"), ("WAIT", 1, 0)]) == ["OK", 1]
    restart_cut_off(cluster, primary)
    assert_replaced(cluster, replicas, "last")


@pytest.mark.parametrize("returns", [False, True])
def test_it_stays_if_a_replica_has_crashed_that_may_have_confirmed_a_write(returns):
    cluster, primary, lagging, ahead = sharing()
    cut_replication(cluster, primary, lagging)
    cluster.ask_all(primary, [("SET", KEY, "last"), ("WAIT", 1, 0)])
    restart_cut_off(cluster, primary, ahead.kill)
    if returns:
        ahead.start()
    assert_nothing_happens(cluster, primary)


def test_it_stays_if_its_replicas_know_that_they_lack_a_write():
    cluster, primary, *replicas = sharing()
    for replica in replicas:
        cut_replication(cluster, primary, replica)
    cluster.ask(primary, "SET", KEY, "last")
    cluster.run(NODE_TIMEOUT_MS)
    restart_cut_off(cluster, primary)
    cluster.run(8 * NODE_TIMEOUT_MS)
    assert not primaries(replicas)
    cluster.network.heal()
    cluster.run_until(lambda: not primary.server.gates.awaits_shared_state, "it catches up")
    cluster.run_until(cluster.is_settled, "the cluster settles")
    assert cluster.ask(cluster.owner_of(0), "GET", KEY) == "last"


def test_it_accepts_no_write_if_it_catches_up_during_the_handover():
    cluster, primary, *replicas = sharing()
    restart_cut_off(cluster, primary)
    cluster.run_until(lambda: logged(cluster, "manual failover can start"), "it begins", every_ms=1)
    for replica in replicas:
        replica.pause()
    client = cluster.connect(primary)
    client.send(("CONFIG", "SET", "cluster-shared-state", "no"), ("SET", KEY, "lost"))
    cluster.run(200)
    assert client.replies == ["OK"]


@pytest.mark.parametrize("durable", [0, 1])
def test_nothing_changes_if_no_node_of_the_shard_can_catch_up(durable):
    cluster, *shard = sharing(cluster_durable_replicas=durable)
    for node in shard:
        node.kill()
    cluster.network.cut([node.host for node in shard], [each[0].host for each in cluster.shards[1:]], PORT)
    for node in shard:
        node.start()
    assert_nothing_happens(cluster, shard[0])
    assert logged(cluster, "This primary stays although it cannot catch up")


def test_a_durable_primary_to_which_no_replica_can_link_hands_over():
    cluster, primary, *replicas = start(cluster_durable_replicas=1, cluster_fast_failover="no")
    restart_cut_off(cluster, primary)
    assert_replaced(cluster, replicas)


def test_the_role_moves_only_once_if_no_replica_can_link_to_any_node():
    cluster, primary, first, second = start(cluster_durable_replicas=1, cluster_fast_failover="no")
    cluster.network.cut([first.host], [second.host], PORT)
    restart_cut_off(cluster, primary)
    cluster.run(15 * NODE_TIMEOUT_MS)
    assert len(logged(cluster, "Failover election won")) == 1
