"""A replica that leaves its shard reports a possible loss only if no other node has its writes."""

import pytest

from shoal.cli.errors import CliError
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool

REPORT = "gives up its copy of a shard (keys: 1)"


def with_key(replicas=1, **directives):
    cluster = Cluster(0, (replicas, 0), cluster_replica_no_failover=True, **directives)
    primary, replica, *_ = cluster.shards[0]
    cluster.ask_all(primary, [("SET", tag_of(0), 1), ("WAIT", replicas, 0)])
    return cluster, primary, replica


def reports_at_reset(cluster, replica, kind="SOFT"):
    cluster.ask(replica, "CLUSTER", "RESET", kind)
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


@pytest.mark.parametrize("kind", ["SOFT", "HARD"])
def test_the_replica_of_a_primary_that_has_saved_and_stopped_reports_nothing(kind):
    cluster, primary, replica = with_key(appendonly=True)
    cluster.connect(primary).send(("SHUTDOWN",))
    cluster.run_until(lambda: not primary.is_alive, "it has stopped")
    cluster.run(2000)
    assert not reports_at_reset(cluster, replica, kind)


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


def with_former_primary(ending):
    """Return a cluster and its replaced primary, which is back and cannot sync."""
    cluster = Cluster(0, (1, 1, 1), appendonly=True)
    primary, replica = cluster.shards[0]
    cluster.ask_all(primary, [("SET", tag_of(0), 1), ("WAIT", 1, 0)])
    cluster.ask(replica, "ACL", "SETUSER", "default", "-psync")
    if ending == "manual failover":
        cluster.ask(replica, "CLUSTER", "FAILOVER")
    elif ending == "takeover":
        cluster.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    elif ending == "crash":
        primary.kill()
    else:
        primary.terminate()
    cluster.run_until(lambda: replica.view.myself.owns_slots, "the replica takes over")
    if not primary.is_alive:
        primary.start()
    cluster.run_until(lambda: primary.view.myself.is_replica, "the former primary follows")
    return cluster, primary, replica


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("ending", "is_reported"),
    [("crash", True), ("takeover", True), ("clean stop", False), ("manual failover", False)],
)
def test_a_former_primary_that_leaves_before_its_sync_reports_unless_the_failover_was_planned(
    ending, is_reported, restarts
):
    cluster, former, _ = with_former_primary(ending)
    if restarts:
        former.kill()
        former.start()
    cluster.run(500)
    assert reports_at_reset(cluster, former) == is_reported


def test_a_crashed_primary_that_has_synced_leaves_without_a_report():
    cluster, former, successor = with_former_primary("crash")
    cluster.ask(successor, "ACL", "SETUSER", "default", "+psync")
    cluster.run_until(cluster.is_settled, "it syncs")
    assert not reports_at_reset(cluster, former)


@pytest.mark.parametrize(("ending", "loss"), [("crash", REPORT), ("clean stop", "is not in sync")])
def test_del_node_removes_a_node_that_has_not_synced_only_with_force(ending, loss):
    cluster, former, successor = with_former_primary(ending)
    with pytest.raises(CliError, match="is not in sync"):
        run_tool(cluster, "del-node", former.id, first=successor)
    status, document = run_tool(cluster, "del-node", former.id, "--force", first=successor)
    assert status == 0
    assert loss in document["accepted_losses"][-1]


def test_del_node_warns_of_no_loss_for_a_replica_in_sync():
    cluster = Cluster(0, (2, 1, 1))
    primary, replica, _ = cluster.shards[0]
    cluster.ask_all(primary, [("SET", tag_of(0), 1), ("WAIT", 2, 0)])
    status, document = run_tool(cluster, "del-node", replica.id)
    assert (status, document["warnings"]) == (0, [])
