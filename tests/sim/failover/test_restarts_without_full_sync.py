"""A replication ID under which nothing was written costs no full sync."""

from __future__ import annotations

import pytest

from tests.sim.failover.restarts import SNAPSHOT, stop, wait_for_sync
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.node import BUS_PORT

KEY = tag_of(0)


def start(*writes, replicas=1, **directives):
    cluster = Cluster(0, (replicas, 0, 0), **SNAPSHOT, **directives)
    assert cluster.ask_all(cluster.nodes[0], [*writes, ("WAIT", replicas, 0)])[-1] == replicas
    cluster.run(500)
    cluster.log.clear()
    return cluster, *cluster.shards[0]


def successor_of(cluster, primary):
    cluster.run_until(cluster.is_settled, "a replica takes over")
    successor = cluster.owner_of(0)
    assert successor is not primary
    return successor


def full_syncs(cluster):
    return sum("Full resync requested" in line for line in cluster.log)


def hide_from_the_bus(cluster, nodes):
    """Let these nodes reach only each other on the cluster bus."""
    hosts = [node.host for node in nodes]
    others = [node.host for node in cluster.nodes if node not in nodes]
    cluster.network.cut(hosts, others, BUS_PORT)
    cluster.network.cut(others, hosts, BUS_PORT)


def assert_same_copies(cluster, primary, *replicas):
    for replica in replicas:
        wait_for_sync(cluster, primary, replica)
    cluster.ask_all(primary, [("INCR", f"{KEY}last"), ("WAIT", len(replicas), 0)])
    nodes = primary, *replicas
    assert len({cluster.ask(node, "DEBUG", "DIGEST") for node in nodes}) == 1
    ancestries = [node.server.replication.positions.segments() for node in nodes]
    assert len({tuple((each.replid, each.written) for each in ancestry) for ancestry in ancestries}) == 1


@pytest.mark.parametrize("writes", [[], [("SET", KEY, 1)]], ids=["empty", "with keys"])
@pytest.mark.parametrize("later_writes", [0, 3])
def test_a_replaced_primary_continues_from_its_snapshot(writes, later_writes):
    cluster, primary, replica = start(*writes)
    for _ in range(2):
        stop(cluster, primary)
        successor_of(cluster, primary)
        for _ in range(later_writes):
            cluster.ask(replica, "INCR", KEY)
        primary.start()
        wait_for_sync(cluster, replica, primary)
        primary, replica = replica, primary
    assert_same_copies(cluster, primary, replica)
    assert full_syncs(cluster) == 0


def test_it_restarts_again_before_it_learns_of_its_successor():
    cluster, primary, replica = start(("SET", KEY, 1))
    stop(cluster, primary)
    successor_of(cluster, primary)
    hide_from_the_bus(cluster, [primary])
    for _ in range(2):
        primary.start()
        cluster.run(300)
        stop(cluster, primary)
    cluster.network.heal()
    primary.start()
    assert_same_copies(cluster, replica, primary)
    assert full_syncs(cluster) == 0


@pytest.mark.parametrize("downtime_ms", [0, 3000], ids=["after the start", "before it"])
def test_it_expires_no_key_that_its_successor_has_kept(downtime_ms):
    cluster, primary, replica = start(("SET", KEY, 1, "PX", 3000))
    stop(cluster, primary)
    assert cluster.ask(successor_of(cluster, primary), "PERSIST", KEY) == 1
    hide_from_the_bus(cluster, [primary])
    cluster.run(downtime_ms)
    primary.start()
    cluster.run(3000)
    cluster.network.heal()
    assert_same_copies(cluster, replica, primary)
    assert full_syncs(cluster) == 0


def test_a_primary_that_was_not_replaced_expires_those_keys_once_it_serves():
    cluster, primary, replica = start(("SET", KEY, 1, "PX", 1000), cluster_fast_failover="no")
    stop(cluster, replica)
    stop(cluster, primary)
    cluster.run(1000)
    primary.start()
    replica.start()
    wait_for_sync(cluster, primary, replica)
    cluster.run(500)
    assert [len(node.server.keyspace) for node in (primary, replica)] == [0, 0]


def test_a_deletion_of_its_own_needs_a_full_sync():
    cluster, primary, replica = start(("SET", KEY, 1, "PX", 3000), ("SET", f"{KEY}other", 1))
    stop(cluster, primary)
    assert cluster.ask(successor_of(cluster, primary), "PERSIST", KEY) == 1
    hide_from_the_bus(cluster, [primary])
    primary.start()
    cluster.run(3000)
    cluster.ask_all(primary, [("RANDOMKEY",)] * 20)
    assert len(primary.server.keyspace) == 1
    cluster.network.heal()
    assert_same_copies(cluster, replica, primary)
    assert full_syncs(cluster) == 1


@pytest.mark.parametrize("duration_ms", [300, 2500], ids=["without pings", "with pings"])
def test_a_sibling_has_followed_it_meanwhile(duration_ms):
    cluster, primary, replica, sibling = start(("SET", KEY, 1), replicas=2, repl_ping_replica_period=1)
    stop(cluster, sibling)
    stop(cluster, primary)
    cluster.ask(successor_of(cluster, primary), "INCR", KEY)
    hide_from_the_bus(cluster, [primary, sibling])
    primary.start()
    sibling.start()
    cluster.run(duration_ms)
    assert primary.server.is_primary and sibling.server.replication.primary_link.is_connected
    cluster.network.heal()
    assert_same_copies(cluster, replica, primary, sibling)
    assert full_syncs(cluster) == 0


def test_a_successor_stops_before_any_node_has_learned_its_id():
    cluster, primary, replica = start(("SET", KEY, 1))
    stop(cluster, primary)
    stop(cluster, successor_of(cluster, primary))
    replica.start()
    primary.start()
    cluster.run(100)
    assert_same_copies(cluster, replica, primary)
    assert full_syncs(cluster) == 0


def test_after_a_crash_it_continues_in_the_database_of_its_snapshot():
    cluster = Cluster(
        0, (2,), **SNAPSHOT, cluster_single_shard=True, cluster_replicas_vote=True, cluster_databases=2
    )
    primary = cluster.nodes[0]
    commands = [("SELECT", 1), ("INCR", KEY), ("SAVE",), ("INCR", KEY), ("WAIT", 2, 0)]
    assert cluster.ask_all(primary, commands) == ["OK", 1, "OK", 2, 2]
    cluster.run(500)
    cluster.log.clear()
    primary.kill()
    successor = successor_of(cluster, primary)
    primary.start()
    assert_same_copies(cluster, successor, *(node for node in cluster.nodes if node is not successor))
    assert full_syncs(cluster) == 0


@pytest.mark.parametrize("is_closed_later", [False, True])
def test_a_slot_that_it_has_opened_since_its_snapshot_costs_no_full_sync(is_closed_later):
    cluster, primary, replica = start(("SET", KEY, 1))
    cluster.ask(primary, "SAVE")
    cluster.ask(primary, "CLUSTER", "SETSLOT", 1, "MIGRATING", cluster.nodes[2].id)
    cluster.run(100)
    primary.kill()
    successor_of(cluster, primary)
    if is_closed_later:
        cluster.ask(replica, "CLUSTER", "SETSLOT", 1, "STABLE")
    primary.start()
    assert_same_copies(cluster, replica, primary)
    assert full_syncs(cluster) == 0
    assert primary.view.migrating.keys() == replica.view.migrating.keys()
