"""With a layout too, a source that has missed the target's claim keeps no keys for `shoal fix`."""

import pytest

from shoal.cluster.settings import Layout
from tests.sim.failover.restarts import kept_key_counts
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import DURABLE, LONG_MS, replica_of, spares, three_shards
from tests.sim.migration.absent_source import COUNTER, lose_source_after_grant, move_on
from tests.sim.migration.move import KEY
from tests.sim.nodes.tool import run_tool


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


def delete_key_after_forgetting_the_source(directives):
    fleet = three_shards(spares=2, cluster_require_full_coverage=False, **directives)
    source, replica = spares(fleet)
    target = fleet.owner_of(0)
    fleet.ask(target, "SET", KEY, "value")
    fleet.ask(replica, "CLUSTER", "REPLICATE", source.id)
    fleet.run(300)
    move_on(fleet, target, source)
    lose_source_after_grant(fleet, source, target, with_it=[replica])
    fleet.settle()
    assert source.id not in target.view.nodes
    move_on(fleet, target, fleet.owner_of(8000))
    assert fleet.ask(fleet.owner_of(0), "DEL", KEY) == 1
    return fleet, source, replica


def assert_no_repair_restores_the_key(fleet):
    assert run_tool(fleet, "fix", "--yes", "--force", first=fleet.owner_of(0))[0] == 0
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) is None
    fleet.set_layout(Layout(2, 1))
    assert fleet.settle().slot_counts() == [8192, 8192]


@pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
@pytest.mark.parametrize("delay_ms", [0, 10_000], ids=["together", "replica first"])
def test_a_forgotten_source_that_returns_with_its_replica_keeps_no_key_for_a_repair(delay_ms, directives):
    fleet, source, replica = delete_key_after_forgetting_the_source(directives)
    replica.start()
    fleet.run(delay_ms)
    source.start()
    fleet.run(3 * LONG_MS)
    assert len(fleet.owner_of(0).view.nodes) == 8
    assert {*kept_key_counts(source), *kept_key_counts(replica)} == {len((KEY, COUNTER))}
    assert_no_repair_restores_the_key(fleet)


@pytest.mark.parametrize("directives", [{}, DURABLE], ids=["default", "durable"])
def test_the_replica_of_a_forgotten_source_keeps_no_key_for_a_repair(directives):
    fleet, _, replica = delete_key_after_forgetting_the_source(directives)
    replica.start()
    fleet.run(3 * LONG_MS)
    assert replica.id in fleet.owner_of(0).view.nodes
    assert kept_key_counts(replica) == [len((KEY, COUNTER))], "it cannot know that the target has them"
    assert_no_repair_restores_the_key(fleet)


def test_a_forgotten_source_does_not_wait_for_a_target_that_is_gone_too():
    fleet, source, _ = delete_key_after_forgetting_the_source({})
    target = fleet.owner_of(10)
    target.kill()
    fleet.add()
    fleet.run_until(lambda: target.id not in fleet.owner_of(0).view.nodes, "it is forgotten")
    source.start()
    fleet.run(3 * LONG_MS)
    assert not source.view.handoffs
    assert_no_repair_restores_the_key(fleet)
