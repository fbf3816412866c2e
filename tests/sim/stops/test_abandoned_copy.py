"""A replica that leaves its shard reports a possible loss only if no other node has its writes."""

import pytest

from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

REPORT = "gives up its copy of a shard (keys: 1)"


def with_key(replicas=1, **directives):
    cluster = Cluster(0, (replicas, 0), cluster_replica_no_failover=True, **directives)
    primary, replica, *_ = cluster.shards[0]
    cluster.ask_all(primary, [("SET", tag_of(0), 1), ("WAIT", replicas, 0)])
    return cluster, primary, replica


def reports_at_reset(cluster, replica):
    cluster.ask(replica, "CLUSTER", "RESET")
    return REPORT in cluster.ask(replica, "INFO", "replication")


@pytest.mark.parametrize(("replicas", "is_reported"), [(1, True), (2, False)])
def test_after_a_crash_only_the_last_replica_reports(replicas, is_reported):
    cluster, primary, replica = with_key(replicas)
    primary.kill()
    cluster.run(2000)
    assert reports_at_reset(cluster, replica) == is_reported


def test_the_replica_of_a_primary_that_has_restarted_empty_reports():
    cluster, primary, replica = with_key()
    primary.kill()
    primary.start()
    cluster.run(300)
    assert reports_at_reset(cluster, replica)


def test_the_replica_of_a_working_primary_reports_nothing():
    cluster, _, replica = with_key()
    assert not reports_at_reset(cluster, replica)


def test_the_replica_of_a_primary_that_has_saved_and_stopped_reports_nothing():
    cluster, primary, replica = with_key(appendonly=True)
    cluster.connect(primary).send(("SHUTDOWN",))
    cluster.run_until(lambda: not primary.is_alive, "it has stopped")
    cluster.run(2000)
    assert not reports_at_reset(cluster, replica)


def test_the_tool_shows_the_report_of_a_move_even_after_a_restart():
    cluster, primary, replica = with_key()
    primary.kill()
    cluster.run(2000)
    cluster.ask(replica, "CLUSTER", "REPLICATE", cluster.shards[1][0].id)
    cluster.run(2000)
    replica.kill()
    replica.start()
    cluster.run(200)
    assert "discarded_writes_seconds_ago:2\r" in cluster.ask(replica, "INFO", "replication")
    assert any(REPORT in entry.note.text for entry in replica.cluster.machine.history.since(0))
    assert "discarded-writes" in str(run_tool(cluster, "why cluster")[1])
