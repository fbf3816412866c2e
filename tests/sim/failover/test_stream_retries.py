"""A producer repeats a message while its shard fails over or its slot moves."""

import pytest

from tests.sim.durable.durable_shard import KEY, SLOT, cut_replication, durable_cluster, send
from tests.sim.nodes.cluster import Cluster

ADD = ("XADD", KEY, "IDMP", "producer", "message", "*", "f", "v")


def fail_over(cluster, old):
    old.kill()
    cluster.run_until(lambda: cluster.is_settled() and cluster.owner_of(SLOT) is not old, "a failover")
    return cluster.owner_of(SLOT)


def test_in_durable_mode_a_duplicate_waits_until_the_first_write_is_confirmed():
    cluster, primary, *replicas = durable_cluster()
    cut_replication(cluster, primary, *replicas)
    first, second = send(cluster, primary, ADD), send(cluster, primary, ADD)
    assert first.replies == second.replies == []
    cluster.network.heal()
    cluster.run(100)
    assert first.replies == second.replies == [cluster.ask(fail_over(cluster, primary), *ADD)]


def test_wait_after_a_duplicate_covers_the_first_write():
    cluster, primary, replica = durable_cluster(1, needed=0)
    cut_replication(cluster, primary, replica)
    entry_id = cluster.ask(primary, *ADD)
    assert cluster.ask_all(primary, [ADD, ("WAIT", 1, 50)]) == [entry_id, 0]


@pytest.mark.parametrize("others", [0, 1500])
@pytest.mark.parametrize("is_atomic", [True, False])
def test_the_state_moves_to_another_shard_and_its_replica(is_atomic, others):
    cluster = Cluster(1, (0, 1, 0))
    source, target = cluster.owner_of(SLOT), cluster.owner_of(6000)
    entry_id = cluster.ask(source, *ADD)
    commands = [("XGROUP", "CREATE", KEY, "g", 0), ("XNACK", KEY, "g", "FAIL", "IDS", 1, entry_id, "FORCE")]
    commands += [("XADD", KEY, "IDMPAUTO", number, "MAXLEN", 9, "*", "f", "v") for number in range(others)]
    cluster.ask_all(source, commands)
    if is_atomic:
        cluster.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)
        cluster.run_until(lambda: target.view.slot_owner[SLOT].is_myself, "the slot moves")
    else:
        cluster.ask(target, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        cluster.ask(source, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
        cluster.ask(source, "MIGRATE", *target.address, KEY, 0, 1000)
        for node in (target, source):
            cluster.ask(node, "CLUSTER", "SETSLOT", SLOT, "NODE", target.id)
    cluster.run(1000)
    replies = cluster.ask_all(fail_over(cluster, target), [ADD, ("XPENDING", KEY, "g", "-", "+", 9)])
    assert replies == [entry_id, [[entry_id, "", -1, 0]]]


def test_wait_hears_at_once_from_a_replica_that_is_reconnecting():
    cluster = Cluster(0, (1,))
    primary, _ = cluster.nodes
    commands = [("CLIENT", "KILL", "TYPE", "replica"), ("SET", "lock", "taken"), ("WAIT", 1, 500)]
    assert cluster.ask_all(primary, commands) == [1, "OK", 1]
