"""Ready means that the next node may be replaced."""

import pytest
from hiredis import ReplyError

from shoal.cluster.settings import Layout
from shoal.node.server.metrics.readiness import why_not_ready
from tests.sim.conditions.clusters import SLOTS, filled, replicas, unready
from tests.sim.nodes.cluster import tag_of


def wait_until_ready(fleet, new):
    """Wait for all nodes. A probe is costly, so the others get none while the new node is not ready."""
    fleet.run_until(lambda: not (why_not_ready(new.server) or unready(fleet)), "all are ready", every_ms=2)


@pytest.mark.parametrize("durable", [0, 1])
@pytest.mark.parametrize(("shards", "copies", "spares"), [(1, 2, 0), (2, 1, 0), (1, 1, 1), (3, 1, 1)])
def test_each_node_may_lose_its_volume_as_soon_as_all_are_ready(shards, copies, spares, durable):
    fleet = filled(Layout(shards, copies), spares, cluster_durable_replicas=durable)
    for node in sorted(fleet.nodes, key=lambda node: (node.view.myself.shard_id, node.server.is_primary)):
        node.kill(loses_power=bool(spares))
        fleet.wipe(node, moves=True)
        wait_until_ready(fleet, node)
    for slot in SLOTS:
        assert fleet.ask(fleet.owner_of(slot), "GETSET", tag_of(slot), "new") == "value"


def test_a_failure_leaves_the_other_nodes_ready_although_one_was_new():
    fleet = filled(Layout(2, 1))
    new, other = replicas(fleet)
    fleet.wipe(new)
    fleet.settle()
    other.kill()
    for _ in range(30):
        fleet.run(100)
        assert not unready(fleet)


@pytest.mark.parametrize("durable", [0, 1])
def test_lost_nodes_may_return_one_by_one_each_when_the_last_is_ready(durable):
    fleet = filled(Layout(3, 1), cluster_durable_replicas=durable)
    for node in (lost := replicas(fleet)):
        node.kill()
    for node in lost:
        fleet.wipe(node, moves=True)
        wait_until_ready(fleet, node)
        assert fleet.ask(node, "DBSIZE") == 1


@pytest.mark.parametrize("has_claimed", [False, True])
def test_a_node_without_nodes_conf_keeps_its_keys_and_serves_none(has_claimed):
    fleet = filled(Layout(1, 2))
    node = replicas(fleet)[0]
    node.kill()
    node.storage.erase(keep=[name for name in map(str, node.storage.files) if "nodes.conf" not in name])
    if has_claimed:
        seeds = node.server.config.cluster_seeds
        fleet.restart(node, cluster_seeds=())
        fleet.run(500)
        fleet.restart(node, cluster_seeds=seeds)
    else:
        node.start()
    fleet.run(5000)
    assert list(unready(fleet)) == [node]
    with pytest.raises(ReplyError, match="CLUSTERDOWN"):
        fleet.ask(node, "SET", tag_of(0), "new")
    assert (fleet.ask(node, "DBSIZE"), node.view.myself.slot_count) == (3, 3 * has_claimed)
