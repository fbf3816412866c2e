"""`shoal reshard` and `shoal rebalance`, killed at each step and run again."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from tests.sim.nodes.cluster import Cluster, tag_of
from tests.sim.tool.reruns import Invocation, address, check_converges

both_protocols = pytest.mark.parametrize("protocol", [(), ("--key-by-key",)], ids=["atomic", "key by key"])


def with_keys(cluster: Cluster, *slots: int) -> Cluster:
    for slot in slots:
        cluster.ask(cluster.owner_of(slot), "SET", tag_of(slot), slot)
    return cluster


@pytest.mark.smoke
@both_protocols
def test_a_reshard_of_named_slots_converges(protocol):
    def prepare():
        cluster = with_keys(Cluster(0, (0, 0)), 0, 1)
        return Invocation(
            cluster, "reshard", ["--to", cluster.nodes[1].id, "--ranges", "0-2", "--yes", *protocol]
        )

    cluster = check_converges(prepare)
    assert cluster.ask(cluster.nodes[1], "DBSIZE") == 2


def slot_counts(cluster: Cluster) -> list[int]:
    return [node.view.myself.slot_count for node in cluster.nodes]


def reshard_four(cluster: Cluster, *options: str) -> Invocation:
    target = cluster.shards[-1][0]
    return Invocation(
        cluster, "reshard", ["--from", "all", "--to", target.id, "--slots", 4, "--yes", *options]
    )


@both_protocols
def test_a_reshard_by_number_converges_and_only_then_moves_more(protocol):
    cluster = check_converges(lambda: reshard_four(with_keys(Cluster(0), 0), *protocol))
    assert slot_counts(cluster) == [5460, 5459, 5465]
    assert reshard_four(cluster).run()["moved_slots"] == 4


def test_a_plan_outlasts_a_dry_run_and_a_failover_of_its_target():
    cluster = Cluster(0, (0, 0, 1))
    reshard_four(cluster).kill_at(1)
    reshard_four(cluster, "--dry-run").run()
    Invocation(cluster, "failover", [cluster.nodes[3].id]).run()
    reshard_four(cluster).run()
    assert slot_counts(cluster) == [5460, 5459, 0, 5465]


def test_a_plan_is_dropped_once_other_slots_have_moved():
    cluster = Cluster(0)
    reshard_four(cluster).kill_at(1)
    cluster.run(1000)
    cluster.ask(
        cluster.nodes[0], "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 99, 99, "NODE", cluster.nodes[1].id
    )
    assert reshard_four(cluster).run()["moved_slots"] == 4


@both_protocols
def test_a_rebalance_converges_although_the_rest_is_within_the_threshold(protocol):
    def prepare():
        cluster = with_keys(Cluster(0, slot_counts=(5467, 5458, 5459)), 0)
        return Invocation(cluster, "rebalance", ["--threshold", 0.1, *protocol])

    assert sorted(slot_counts(check_converges(prepare))) == [5461, 5461, 5462]


def drain_first(*options: str) -> Invocation:
    cluster = with_keys(Cluster(0, slot_counts=(2, 8191, 8191)), 0, 1)
    return Invocation(cluster, "rebalance", ["--weight", f"{cluster.nodes[0].id}=0", *options])


@both_protocols
def test_a_rebalance_converges_although_a_weighted_node_has_become_a_replica(protocol):
    assert slot_counts(check_converges(lambda: drain_first(*protocol))) == [0, 8192, 8192]


def test_all_weights_cannot_be_zero():
    cluster = Cluster(0, (0,))
    with pytest.raises(CliError, match="all weights are zero"):
        Invocation(cluster, "rebalance", ["--weight", f"{cluster.nodes[0].id}=0"]).run()


def test_weight_zero_warns_and_the_advised_way_back_works():
    command = drain_first()
    cluster = command.cluster
    warnings = str(command.run()["warnings"])
    assert "becomes a replica" in warnings and "cluster-replicas-vote" in warnings

    refill = Invocation(cluster, "rebalance", ["--use-empty-primaries"], cluster.nodes[1])
    (advice,) = refill.run()["warnings"]
    nodes = {address(node): node for node in cluster.nodes}
    for line in advice.partition("run: ")[2].replace("REPLICA", address(cluster.nodes[0])).split("&&"):
        _, name, first, second = line.split()
        Invocation(cluster, name, [second], nodes[first]).run()
    refill.run()
    assert min(slot_counts(cluster)) == 5461


def test_a_refused_login_ends_the_wait_for_a_failover():
    cluster = Cluster(0, (0, 0))

    def lock_out(sent: bytes) -> bool:
        if b"MIGRATESLOTS" in sent:
            for node in cluster.nodes:
                cluster.connect(node).send(
                    ("CONFIG", "SET", "requirepass", "new"), ("CLIENT", "KILL", "TYPE", "normal")
                )
        return False

    started_ms = cluster.scheduler.now
    with pytest.raises(CliError, match="wants a password"):
        reshard_four(cluster).run(lock_out)
    assert cluster.scheduler.now - started_ms < 10_000
