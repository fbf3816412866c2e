"""A durable shard with one replica needs both disks, so a spare takes the place of a full one."""

import pytest

from shoal.cluster.settings import Layout
from tests.sim.conditions.clusters import filled
from tests.sim.failover.unfit_primary import assert_nothing_happens
from tests.sim.nodes.cluster import tag_of

KEY = tag_of(0)


def fill_disk(fleet, node):
    primary = fleet.owner_of(0)
    node.storage.free_bytes = 0
    fleet.ask(primary, "SET", KEY, "last")
    fleet.ask_all(node, [("CLUSTER", "SAVECONFIG")] * 3)
    assert node.cluster.save_error


@pytest.mark.parametrize("shards", [1, 3])
@pytest.mark.parametrize("is_primary", [True, False])
def test_a_spare_stands_in(shards, is_primary):
    fleet = filled(Layout(shards, 1), 1, cluster_durable_replicas=1)
    primary = fleet.owner_of(0)
    (replica,) = (node for node in fleet.nodes if node.id == primary.view.myself.replicas[0].id)
    full, healthy = (primary, replica) if is_primary else (replica, primary)
    fill_disk(fleet, full)
    fleet.run(6000)
    assert fleet.ask(healthy, "GETSET", KEY, "after") == "last"
    full.storage.free_bytes = None
    assert fleet.settle().ask(healthy, "GET", KEY) == "after"


def test_the_primary_keeps_serving_reads_while_the_layout_is_paused():
    fleet = filled(Layout(1, 1), 1, cluster_durable_replicas=1)
    primary = fleet.owner_of(0)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "yes")
    fill_disk(fleet, primary)
    assert_nothing_happens(fleet, primary)
    assert fleet.ask(primary, "GET", KEY) == "last"
