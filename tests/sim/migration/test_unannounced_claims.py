"""The target of a key-by-key move dies when only the source knows that the move is finished."""

import pytest

from tests.sim.durable.durable_shard import shut_down
from tests.sim.nodes.cluster import Cluster, tag_of

KEY = f"{tag_of(0)}key"


def start_shards(shards=3, **directives):
    cluster = Cluster(0, (0, 1, *[0] * (shards - 2)), cluster_node_timeout=3000, **directives)
    source, target, replica, *_ = cluster.nodes
    cluster.ask(source, "SET", KEY, "value")
    return cluster, source, target, replica


def move_key(cluster, source, target):
    cluster.ask(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    cluster.ask(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", target.id)
    cluster.ask(source, "MIGRATE", *target.address, KEY, 0, 5000)
    cluster.run(200)


def finish_unannounced(cluster, source, target):
    """Finish the move while the target reaches only the source, and kill the target."""
    others = [node.host for node in cluster.nodes if node not in (source, target)]
    cluster.network.cut([target.host], others)
    for node in (target, source):
        assert cluster.ask(node, "CLUSTER", "SETSLOT", 0, "NODE", target.id) == "OK"
    target.kill(loses_power=True)


def assert_serves_the_key(cluster, successor):
    cluster.run_until(cluster.is_settled, "the nodes agree", patience_ms=10_000)
    assert cluster.ask(successor, "GET", KEY) == "value"
    assert all(node.view.state_ok and not node.view.importing for node in cluster.alive)


@pytest.mark.parametrize("needs_new_epoch", [False, True], ids=["the same epoch", "a new epoch"])
@pytest.mark.parametrize("shards", [3, 5])
def test_the_successor_takes_the_slot_over(shards, needs_new_epoch):
    """With three shards, the replica needs the vote of the source, which refuses an older epoch."""
    cluster, source, target, replica = start_shards(shards)
    cluster.ask(cluster.nodes[-1] if needs_new_epoch else target, "CLUSTER", "BUMPEPOCH")
    cluster.run(200)
    move_key(cluster, source, target)
    finish_unannounced(cluster, source, target)
    assert_serves_the_key(cluster, replica)


@pytest.mark.parametrize("needs_new_epoch", [False, True], ids=["the same epoch", "a new epoch"])
def test_a_successor_takes_the_slot_when_the_source_returns(needs_new_epoch):
    """Nobody else knows the target's new epoch, so the successor is elected in that same one."""
    cluster, source, target, replica = start_shards(5, cluster_require_full_coverage=False)
    cluster.ask(cluster.nodes[-1] if needs_new_epoch else target, "CLUSTER", "BUMPEPOCH")
    cluster.run(200)
    move_key(cluster, source, target)
    finish_unannounced(cluster, source, target)
    cluster.network.cut([source.host], [node.host for node in cluster.nodes if node is not source])
    shut_down(cluster, source)
    cluster.run_until(lambda: replica.view.myself.is_primary, "the replica takes over")
    assert replica.view.importing
    cluster.network.heal()
    source.start()
    assert_serves_the_key(cluster, replica)


def test_a_successor_that_has_missed_the_move_does_not_serve_the_slot_without_its_keys():
    cluster, source, target, replica = start_shards(cluster_require_full_coverage=False)
    cluster.ask(target, "CLUSTER", "BUMPEPOCH")
    cluster.run(200)
    cluster.network.cut([target.host], [replica.host])
    move_key(cluster, source, target)
    finish_unannounced(cluster, source, target)
    cluster.run(15_000)
    assert str(*cluster.ask_all(replica, [("GET", KEY)])).startswith(("MOVED", "CLUSTERDOWN"))
