"""With a layout too, a source that has missed the target's claim keeps no keys for `shoal fix`."""

from shoal.cluster.settings import Layout
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import LONG_MS, replica_of, spares, three_shards
from tests.sim.migration.absent_source import lose_source_after_grant, move_on
from tests.sim.migration.move import KEY


def start(size):
    fleet = Fleet(0, size, Layout(3, 0), appendonly=True, cluster_require_full_coverage=False).settle()
    fleet.ask(fleet.owner_of(0), "SET", KEY, "value")
    return fleet


def test_a_returning_source_keeps_no_key_that_a_repair_could_bring_back():
    fleet = start(3)
    source, target, third = map(fleet.owner_of, (0, 8000, 16000))
    lose_source_after_grant(fleet, source, target)
    assert fleet.ask(target, "DEL", KEY) == 1
    move_on(fleet, target, third)
    source.start()
    fleet.run(LONG_MS)
    assert not len(source.server.keyspace)
    move_on(fleet, target, third)
    assert fleet.owner_of(0) is third


def test_a_lost_source_without_slots_is_forgotten_and_the_layout_changes_without_it():
    fleet = start(4)
    (source,) = spares(fleet)
    target = fleet.owner_of(0)
    move_on(fleet, target, source)
    lose_source_after_grant(fleet, source, target)
    fleet.set_layout(Layout(2, 0))
    assert fleet.settle().slot_counts() == [8192, 8192]
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == "value"


def test_a_shard_that_has_lost_its_replica_with_the_source_is_still_drained():
    fleet = three_shards(spares=1, cluster_require_full_coverage=False)
    (source,) = spares(fleet)
    target = fleet.owner_of(0)
    move_on(fleet, target, source)
    replica = replica_of(fleet, target)
    lose_source_after_grant(fleet, source, target, with_it=[replica])
    fleet.set_layout(Layout(2, 1))
    assert fleet.settle().slot_counts() == [8192, 8192]


def test_the_replica_of_a_forgotten_source_does_not_bring_it_back_with_outdated_keys():
    fleet = three_shards(spares=2, cluster_require_full_coverage=False)
    source, replica = spares(fleet)
    target = fleet.owner_of(0)
    fleet.ask(target, "SET", KEY, "value")
    fleet.ask(replica, "CLUSTER", "REPLICATE", source.id)
    fleet.run(300)
    move_on(fleet, target, source)
    lose_source_after_grant(fleet, source, target, with_it=[replica])
    members = fleet.settle().alive
    move_on(fleet, target, fleet.owner_of(8000))
    source.start()
    replica.start()
    fleet.run(3 * LONG_MS)
    assert len(source.server.keyspace)
    assert target.view.nodes.keys() == {node.id for node in members}
    assert "as long as its primary does" in fleet.info(replica)["cluster_layout_obstacle"]
    fleet.ask(source, "FLUSHALL")
    assert len(fleet.settle().alive) == len(target.view.nodes) == 8
