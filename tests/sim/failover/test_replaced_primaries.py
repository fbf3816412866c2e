"""A sync with a primary that has been replaced, and does not know it yet, makes no replica eligible."""

import pytest

from tests.sim.durable.durable_shard import (
    EVERYSEC,
    KEY,
    SNAPSHOTS,
    add_replica,
    first_read,
    serving,
)
from tests.sim.failover.restarts import stop_in_turn
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS, Cluster


def start(*nodes):
    for node in nodes:
        node.start()


def overtake(cluster, former, replica, successor):
    """Start the former primary and its replica, and let their offsets pass the stopped successor's."""
    start(former, replica)
    cluster.ask(former, "CONFIG", "SET", "repl-ping-replica-period", 1)
    final_offset = successor.server.replication.history.offset
    cluster.run_until(lambda: replica.server.replication.history.offset > final_offset, "pings add up")


@pytest.mark.parametrize(
    ("files", "voters_stop_first", "restarts_again"),
    [(SNAPSHOTS, True, False), (EVERYSEC, False, False), (SNAPSHOTS, False, True)],
)
def test_a_replica_of_the_replaced_primary_waits_for_the_successor(files, voters_stop_first, restarts_again):
    cluster = Cluster(1, (2, 0, 0), **files)
    former, successor, replica, *voters = cluster.nodes
    cluster.ask_all(former, [("SET", KEY, "old"), ("WAIT", 2, 0)])
    stop_in_turn(cluster, replica, former)
    first_read(cluster)
    cluster.ask(successor, "SET", KEY, "new")
    stop_in_turn(cluster, *([*voters, successor] if voters_stop_first else [successor, *voters]))

    overtake(cluster, former, replica, successor)
    if restarts_again:
        stop_in_turn(cluster, former, replica)
        start(replica)
    start(*voters)
    cluster.run(9 * NODE_TIMEOUT_MS)
    assert serving(cluster) == []

    start(successor)
    assert first_read(cluster) == "new"
    cluster.run_until(cluster.is_settled, "the replicas have synced")
    assert not replica.cluster.machine.has_outdated_copy


def test_a_successor_that_stopped_empty_does_not_yield_to_such_a_replica():
    cluster = Cluster(1, (2, 0, 0), **SNAPSHOTS)
    former, successor, replica, *voters = cluster.nodes
    cluster.ask_all(former, [("SET", KEY, "old"), ("WAIT", 2, 0)])
    stop_in_turn(cluster, replica, former)
    first_read(cluster)
    cluster.ask(successor, "DEL", KEY)
    added = add_replica(cluster, successor)  # without one, it would not look for a newer copy
    cluster.run(500)
    stop_in_turn(cluster, added, successor, *voters)

    overtake(cluster, former, replica, successor)
    start(successor, *voters)
    assert first_read(cluster) is None
