"""`shoal del-node` keeps a node that may have data which no other running node has."""

import pytest

from shoal.cli.errors import CliError
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.nodes.tool import run_tool


def with_key(**directives):
    cluster = Cluster(0, (1, 0, 0), **directives)
    primary, replica = cluster.shards[0]
    cluster.ask_all(primary, [("SET", tag_of(0), 1), ("WAIT", 1, 0)])
    return cluster, primary, replica


def assert_needs_force(cluster, node, reason):
    seed = cluster.shards[-1][0]
    with pytest.raises(CliError, match=reason) as refusal:
        run_tool(cluster, "del-node", node.id, first=seed)
    assert "--force" in refusal.value.details[-1]
    assert node.id in seed.view.nodes
    assert run_tool(cluster, "del-node", node.id, "--force", first=seed)[0] == 0
    assert node.id not in seed.view.nodes


def test_the_replica_of_a_primary_that_is_down_stays():
    cluster, primary, replica = with_key(cluster_replica_no_failover=True)
    primary.kill()
    cluster.run(3000)
    assert_needs_force(cluster, replica, "its primary does not answer")


def test_the_replica_of_a_primary_that_has_lost_its_data_stays():
    cluster, primary, replica = with_key(cluster_replica_no_failover=True, cluster_node_timeout=15_000)
    primary.kill()
    primary.start()
    cluster.run(100)
    assert_needs_force(cluster, replica, "its primary has yet to recover")


def test_a_replica_that_is_gone_for_good_needs_no_force():
    cluster, primary, replica = with_key()
    replica.kill()
    primary.kill()
    cluster.run(3000)
    assert run_tool(cluster, "del-node", replica.id, first=cluster.shards[-1][0])[0] == 0


@pytest.mark.parametrize("is_running", [True, False])
def test_the_target_of_an_open_slot_stays(is_running):
    cluster = Cluster(0, (0, 0, 0), slot_counts=(8192, 0, 8192))
    source, target, _ = cluster.nodes
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    if not is_running:
        target.kill()
        cluster.run(3000)
    assert_needs_force(cluster, target, "unfinished reshard")


def test_the_replica_of_a_working_primary_can_go_while_another_shard_is_down():
    cluster, primary, replica = with_key()
    cluster.shards[1][0].kill()
    cluster.run(3000)
    assert run_tool(cluster, "del-node", replica.id, first=primary)[0] == 0


def test_a_dry_run_warns_of_what_the_removal_would_break():
    def warnings(node):
        return " ".join(run_tool(cluster, "del-node", node.id, "--dry-run")[1]["warnings"])

    cluster = Cluster(0, (2, 1, 1))
    assert "cluster-replicas-vote" in warnings(cluster.shards[2][0])
    assert "After this change" in warnings(cluster.shards[2][1])
    assert not warnings(cluster.shards[0][1])
