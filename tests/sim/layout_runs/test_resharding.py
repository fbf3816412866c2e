"""Which slots and nodes a change of the layout moves."""

from __future__ import annotations

import pytest

from shoal.cluster.settings import Layout
from shoal.cluster.slot_sets import slots_of
from shoal.node.server.jobs.memory_usage import EMPTY_SERVER_BYTES
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import LONG_MS, replica_of, spares, three_shards
from tests.sim.layout_runs.writers import Writers
from tests.sim.nodes.cluster import tag_of


def with_shard_of_operator() -> Fleet:
    fleet = Fleet(0, 3, Layout(2, 0), appendonly=True).settle()
    (spare,) = [node for node in fleet.nodes if not node.view.myself.slot_count]
    fleet.ask(fleet.owner_of(0), "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", spare.id)
    fleet.run(LONG_MS)
    return fleet


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("shards_left", [4, 3])
def test_a_drain_that_is_called_off_gives_the_slots_back(shards_left, restarts):
    def is_under_way() -> bool:
        counts = fleet.slot_counts()
        return len(counts) == shards_left and counts[0] < 3000

    fleet = Fleet(0, 4, Layout(4, 0), appendonly=True).settle()
    fleet.set_layout(Layout(2, 0))
    fleet.run_until(is_under_way, "slots have moved")
    fleet.set_layout(Layout(4, 0))
    if restarts:
        for node in fleet.nodes:
            fleet.restart(node)
    assert fleet.settle().slot_counts() == [4096] * 4


def test_a_drain_that_is_called_off_before_it_begins_moves_nothing():
    fleet = with_shard_of_operator()
    fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout-paused", "yes", "cluster-layout", "1 0")
    fleet.run(LONG_MS)
    fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout-paused", "no", "cluster-layout", "3 0")
    assert fleet.settle().slot_counts() == [10, 8182, 8192]


def test_a_shard_that_an_operator_empties_during_a_change_is_new_when_it_is_used_again():
    fleet = with_shard_of_operator()
    fleet.set_layout(Layout(4, 0))
    target = fleet.owner_of(10).id
    fleet.ask(fleet.owner_of(0), "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 9, "NODE", target)
    fleet.run(LONG_MS)
    fleet.add()
    assert fleet.settle().slot_counts() == [4096] * 4


def test_setting_the_layout_in_force_again_moves_nothing():
    fleet = with_shard_of_operator()
    fleet.set_layout(Layout(2, 0))
    assert fleet.settle().slot_counts() == [10, 8182, 8192]
    fleet.set_layout(Layout(3, 0))
    fleet.set_layout(Layout(2, 0))
    assert fleet.settle().slot_counts() == [8192, 8192]


@pytest.mark.parametrize("slot", [0, 8000, 16000])
def test_a_cluster_that_has_lost_a_replica_shrinks_without_a_spare(slot):
    fleet = three_shards()
    writers = Writers(fleet)
    replica_of(fleet, fleet.owner_of(slot)).kill()
    fleet.run(LONG_MS)
    fleet.set_layout(Layout(2, 1))
    assert fleet.settle().shape() == [2, 2]
    writers.check(is_durable=True)  # no primary has failed


@pytest.mark.parametrize("seed", range(8))
def test_the_last_shard_is_not_left_with_the_spare_of_its_own_zone(seed):
    fleet = Fleet(seed, 0, Layout(3, 0))
    zones = {fleet.add(availability_zone=zone): zone for zone in "abcabc"}
    fleet.settle().set_layout(Layout(3, 1))
    for primary in map(fleet.settle().owner_of, (0, 8000, 16000)):
        assert zones[primary] != zones[replica_of(fleet, primary)]


@pytest.mark.parametrize(("spare_count", "is_forgotten"), [(0, False), (0, True), (1, False)])
def test_a_durable_shard_begins_no_migration_that_it_cannot_confirm(spare_count, is_forgotten):
    fleet = Fleet(0, 6 + spare_count, Layout(3, 1), appendonly=True, cluster_durable_replicas=1).settle()
    primary = fleet.owner_of(0)
    lost = replica_of(fleet, primary)
    fleet.ask(primary, "SET", tag_of(0), "value")
    lost.kill()
    if is_forgotten:
        fleet.ask(primary, "CLUSTER", "FORGET", lost.id)
    fleet.run(LONG_MS)
    fleet.set_layout(Layout(2, 1))
    fleet.run(LONG_MS)
    assert bool(fleet.ask(primary, "CLUSTER", "GETSLOTMIGRATIONS")) is bool(spare_count)
    if is_forgotten:
        fleet.add()
    else:
        fleet.restart(lost)
    assert fleet.settle().slot_counts() == [8192, 8192]
    assert fleet.ask(fleet.owner_of(0), "GET", tag_of(0)) == "value"


def test_a_drain_that_evicts_keys_says_so_once_for_each_migration():
    fleet = Fleet(0, 2, Layout(2, 0), appendonly=True, maxmemory_policy="allkeys-lru").settle()
    for slot in (0, 16383):
        node = fleet.owner_of(slot)
        fleet.ask_all(node, [("SET", f"{tag_of(slot)}{n}", "x" * 10_000) for n in range(100)])
        fleet.ask(node, "CONFIG", "SET", "maxmemory", EMPTY_SERVER_BYTES + 1_500_000)
    fleet.set_layout(Layout(1, 0))
    target = fleet.settle().owner_of(0)
    assert fleet.ask(target, "DBSIZE") < 200
    assert str(fleet.ask(target, "CLUSTER", "EVENTS")).count("evicts keys to make room") == 1


def test_a_drain_goes_on_when_the_lost_replica_of_a_target_is_forgotten():
    fleet = three_shards()
    fleet.set_layout(Layout(2, 1))
    fleet.run_until(lambda: fleet.slot_counts()[0] < 5000, "slots have moved")
    target = max(fleet.nodes, key=lambda node: node.view.myself.slot_count)
    (lost := replica_of(fleet, target)).kill()
    fleet.run(2 * LONG_MS)
    assert len(fleet.slot_counts()) == 3
    fleet.ask(target, "CLUSTER", "FORGET", lost.id)
    assert fleet.settle().shape() == [2, 2]


def test_a_drain_goes_on_if_its_source_has_missed_that_a_lost_spare_became_a_replica():
    fleet = Fleet(0, 10, Layout(3, 2), appendonly=True).settle()
    (spare,) = spares(fleet)
    owners = [node for node in fleet.nodes if node.view.myself.owns_slots]
    drained, staying, _ = sorted(
        owners, key=lambda node: (node.view.myself.slot_count, node.view.myself.shard_id)
    )
    absent = replica_of(fleet, drained)
    replica_of(fleet, staying).kill()
    fleet.run(900)
    absent.kill()
    fleet.run(LONG_MS)
    assert spare.view.myself.shard_primary.id == staying.id
    spare.kill()
    fleet.run(3000)
    absent.start()
    fleet.run(4000)
    fleet.ask(absent, "CLUSTER", "FAILOVER")
    fleet.run(2000)
    fleet.set_layout(Layout(2, 2))
    assert fleet.settle().slot_counts() == [8192, 8192]


@pytest.mark.parametrize(("durable", "loses_primary"), [(1, False), (1, True), (0, False)])
def test_a_shard_without_replicas_takes_one_from_the_shard_that_is_drained(durable, loses_primary):
    fleet = three_shards(spares=1, cluster_durable_replicas=durable)
    (spare,) = spares(fleet)
    drained, needy, _ = sorted(
        (node for node in fleet.nodes if node.view.myself.slot_count),
        key=lambda node: (node.view.myself.slot_count, node.view.myself.shard_id),
    )
    slot = next(slots_of(needy.view.myself.slot_bits))
    fleet.ask(needy, "SET", tag_of(slot), "kept")
    fleet.ask(spare, "CLUSTER", "REPLICATE", drained.id)
    fleet.run(1000)
    fleet.set_layout(Layout(2, 2))
    (needy if loses_primary else replica_of(fleet, needy)).kill()
    fleet.run_until(lambda: fleet.shape() == [3, 3], "the layout is reached")
    assert fleet.ask(fleet.owner_of(slot), "GETSET", tag_of(slot), "new") == "kept"


def test_a_durable_shard_borrows_a_replica_until_its_own_return():
    fleet = Fleet(0, 6, Layout(2, 2), appendonly=True, cluster_durable_replicas=1).settle()
    primary = fleet.owner_of(0)
    lost = [node for node in fleet.nodes if node.view.myself.primary is node.view.nodes[primary.id]]
    for node in lost:
        node.kill()
    fleet.run(LONG_MS)
    assert fleet.shape() == [2, 2]
    assert fleet.ask(primary, "SET", tag_of(0), "value") == "OK"
    for node in lost:
        node.start()
    assert fleet.settle().shape() == [3, 3]
