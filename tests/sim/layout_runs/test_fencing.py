"""The fencing table fences outdated nodes, and no step of the layout takes away a copy that is needed."""

from __future__ import annotations

import pytest

from shoal.cluster.durable import takeover_quorum
from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners import outdated_handoffs
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.voters import absent_owners, fencing
from shoal.node.server.durable.confirmations import Confirmations
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.layout_runs.scenarios import (
    DURABLE,
    KEY,
    LONG_MS,
    final_value,
    kill,
    replica_of,
    spares,
    three_shards,
)
from tests.sim.nodes.cluster import NODE_TIMEOUT_MS
from tests.sim.nodes.node import PORT


def write(fleet, value):
    assert fleet.ask(fleet.owner_of(0), "SET", KEY, value) == "OK"


@pytest.mark.parametrize("role", ["primary", "replica"])
@pytest.mark.parametrize("layout", [Layout(3, 1), Layout(1, 1)], ids=str)
def test_a_durable_shard_takes_a_spare(layout, role):
    fleet = Fleet(0, layout.nodes + 1, layout, **DURABLE).settle()
    write(fleet, "old")
    (fleet.owner_of(0) if role == "primary" else replica_of(fleet, fleet.owner_of(0))).kill(loses_power=True)
    fleet.run(NODE_TIMEOUT_MS + 3000)
    assert fleet.ask(fleet.owner_of(0), "GETSET", KEY, "new") == "old"
    fleet.add()  # the third of three voters stays until it is replaced
    assert fleet.settle().shape() == [2] * layout.shards


@pytest.mark.parametrize("has_rule", [True, False])
def test_a_replaced_node_does_not_take_over(monkeypatch, has_rule):
    if not has_rule:
        monkeypatch.setattr(takeover_quorum, "_is_fenced", lambda context, state: False)
        monkeypatch.setattr(
            takeover_quorum, "doubts_files", lambda context, state: False
        )  # it would save this write
    fleet = three_shards(1, **DURABLE)
    primary = fleet.owner_of(0)
    (old,) = kill(replica_of(fleet, primary))
    write(fleet.settle(), "new")
    shard = kill(replica_of(fleet, primary), primary)
    fleet.restart(old)
    fleet.run(2 * LONG_MS)
    assert old.view.myself.is_replica is has_rule
    assert (final_value(fleet, *shard) == "new") is has_rule


def test_a_replica_stands_in_for_a_member_that_only_the_primary_has_lost():
    fleet = three_shards(1, **DURABLE)
    primary = fleet.owner_of(0)
    fleet.network.cut([primary.host], [replica_of(fleet, primary).host])
    fleet.ask(spares(fleet)[0], "CLUSTER", "REPLICATE", primary.id)
    fleet.run(3000)
    write(fleet, "new")


def test_without_durable_mode_a_forgotten_replica_is_outdated():
    fleet = three_shards(1)
    primary = fleet.owner_of(0)
    (old,) = kill(replica_of(fleet, primary))
    write(fleet.settle(), "new")
    shard = kill(replica_of(fleet, primary), primary)
    fleet.restart(old)
    fleet.run(2 * LONG_MS)
    assert final_value(fleet, *shard) == "new"


def test_a_shard_that_has_lost_all_its_data_serves_again():
    fleet = Fleet(0, 3, Layout(1, 2), **DURABLE).settle()
    write(fleet, "only in memory")
    assert final_value(fleet, *kill(*fleet.nodes)) is None


def test_a_primary_without_data_does_not_wait_for_a_member_that_has_changed_shards():
    fleet = Fleet(0, 7, Layout(3, 1), **DURABLE).settle()
    primary = fleet.owner_of(0)
    fleet.ask(replica_of(fleet, primary), "CLUSTER", "REPLICATE", fleet.owner_of(8000).id)
    fleet.restart(primary)
    write(fleet.settle(), "new")


def test_a_forgotten_member_does_not_return_to_the_record():
    fleet = three_shards(**DURABLE)
    primary = fleet.owner_of(0)
    (lost,) = kill(replica_of(fleet, primary))
    shard, members = primary.view.myself.shard_id, set()
    fleet.ask(primary, "CLUSTER", "FORGET", lost.id)
    fleet.after_turn = lambda node: members.update(primary.view.fencing_table.entry(shard).members)
    fleet.run(1000)
    assert members == {primary.id}


def test_gossip_makes_no_primary_forget_a_member_that_answers():
    fleet = three_shards(**DURABLE)
    fleet.ask(fleet.owner_of(8000), "CLUSTER", "FORGET", replica_of(fleet, fleet.owner_of(0)).id)
    fleet.run(500)
    write(fleet, "new")
    assert final_value(fleet) == "new"


def test_a_forgotten_replica_refuses_takeover_until_it_is_back():
    fleet = Fleet(0, 7, Layout(3, 1), appendonly=True).settle()
    (old,) = kill(replica_of(fleet, fleet.owner_of(0)))
    fleet.settle().restart(old)
    fleet.run(1000)
    assert "forgotten me" in str(fleet.ask_all(old, [("CLUSTER", "FAILOVER", "TAKEOVER")]))


def extra_replica(**directives):
    """The second replica of the only shard is needed for a new one, once the pause ends."""
    fleet = Fleet(0, 4, Layout(1, 2), **directives).settle()
    primary = fleet.owner_of(0)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "yes", "cluster-layout", "2 1")
    replicas = sorted((node for node in fleet.nodes if node.view.myself.is_replica), key=lambda node: node.id)
    return fleet, primary, *replicas


@pytest.mark.parametrize("directives", [DURABLE, {}])
def test_a_replica_keeps_its_copy_while_its_sibling_lags(directives):
    fleet, primary, slow, extra = extra_replica(**directives)
    fleet.network.cut([slow.host], [primary.host], PORT)
    write(fleet, "new")
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "no")
    fleet.run(3000)
    assert fleet.ask(extra, "DBSIZE") == 1
    write(fleet, "newer")
    fleet.network.heal()
    assert (final_value(fleet), fleet.shape()) == ("newer", [2, 2])


def test_detaching_is_undone_if_the_sibling_fails():
    fleet, primary, sibling, extra = extra_replica(**DURABLE)
    fleet.network.cut([sibling.host], [primary.host], PORT)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "no")
    fleet.run_until(lambda: len(extra.cluster.machine.durable_state.marker.members) == 2, "the change begins")
    sibling.kill()
    fleet.run(LONG_MS)
    write(fleet, "new")
    assert fleet.ask(extra, "DBSIZE") == 1


@pytest.mark.parametrize(("has_rule", "by_key"), [(True, False), (True, True), (False, False)])
def test_an_old_migration_does_not_win(monkeypatch, has_rule, by_key):
    """The target's replica misses the end of it, and is elected while the slot's next owner is down."""
    monkeypatch.setattr(absent_owners, "send_claims", lambda *_: None)  # the voters would prevent it too
    if not has_rule:
        monkeypatch.setattr(outdated_handoffs, "is_latest", lambda context, handoff: True)
    fleet = Fleet(0, 6, Layout(5, 0), appendonly=True, cluster_replica_validity_factor=0).settle()
    source, target, third = map(fleet.owner_of, (0, 4000, 8000))
    (replica,) = spares(fleet)
    fleet.ask(replica, "CLUSTER", "REPLICATE", target.id)
    write(fleet.settle(), "old")
    fleet.ask(source, "CONFIG", "SET", "cluster-layout-paused", "yes")
    fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    records = replica.view.handoffs.values()
    fleet.run_until(lambda: any(each.stage is Stage.ACCEPTED for each in records), "the grant", every_ms=1)
    replica.kill()
    fleet.run(3000)
    if by_key:
        fleet.ask(third, "CLUSTER", "SETSLOT", 0, "IMPORTING", target.id)
        fleet.ask(target, "MIGRATE", *third.address, KEY, 0, 1000)
        fleet.ask(third, "CLUSTER", "SETSLOT", 0, "NODE", third.id)
    else:
        fleet.ask(target, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", third.id)
    fleet.run(1000)
    write(fleet, "new")
    kill(target, third)
    fleet.restart(replica)
    fleet.run(2 * LONG_MS)
    assert replica.view.myself.owns_slots
    fleet.restart(third)
    fleet.run(LONG_MS)
    assert fleet.ask(fleet.owner_of(0), "GET", KEY) == ("new" if has_rule else "old")


def test_a_migration_that_was_recorded_but_never_claimed_stops_no_later_one():
    fleet = Fleet(0, 4, Layout(3, 0)).settle()
    source, second, third = map(fleet.owner_of, (0, 8000, 16000))
    (lost,) = spares(fleet)
    fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", lost.id)
    fleet.run_until(lambda: source.view.fencing_table.migrations, "it is recorded", every_ms=1)
    lost.kill()
    fleet.ask(source, "CLUSTER", "FORGET", lost.id)
    fleet.settle().ask(third, "CLUSTER", "SETSLOT", 0, "IMPORTING", source.id)
    fleet.ask(third, "CLUSTER", "SETSLOT", 0, "NODE", third.id)
    fleet.settle().ask(third, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", second.id)
    assert fleet.settle().owner_of(0) is second


def test_a_source_gives_its_extra_replica_to_a_target_that_it_waits_for():
    fleet = three_shards(1, **DURABLE)
    source, target = fleet.owner_of(0), fleet.owner_of(8000)
    (extra,) = spares(fleet)
    fleet.ask(extra, "CLUSTER", "REPLICATE", source.id)
    write(fleet.settle(), "old")
    fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
    records = target.view.handoffs.values()
    fleet.run_until(lambda: any(each.stage is Stage.ACCEPTED for each in records), "the grant", every_ms=1)
    replica_of(fleet, target).kill()
    assert (final_value(fleet), fleet.owner_of(0)) == ("old", target)


def test_a_new_shard_that_loses_its_first_import_and_its_replica_starts_again():
    fleet = Fleet(0, 8, Layout(3, 1), **DURABLE).settle()
    new = spares(fleet)
    fleet.set_layout(Layout(4, 1))
    fleet.run_until(lambda: all(node.view.handoffs for node in new), "the import begins", every_ms=1)
    fleet.restart(max(kill(*new), key=lambda node: node.view.myself.is_primary))
    fleet.add()
    assert fleet.settle().shape() == [2] * 4


def test_takeover_restores_a_lost_majority_of_the_keepers():
    fleet = three_shards(3, **DURABLE)
    write(fleet, "old")
    lost = [fleet.owner_of(slot) for slot in (0, 8000, 16000)]
    replicas = [replica_of(fleet, primary) for primary in lost[1:]]
    kill(*lost)
    fleet.run(LONG_MS)
    for replica in replicas:
        fleet.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert final_value(fleet) == "old"
    assert fleet.info(replica)["cluster_keepers"] == ",".join(sorted(replica.view.voter_ids))


@pytest.mark.parametrize("has_started", [False, True])
def test_the_first_keepers_are_named_only_once_a_spare_can_replace_a_lost_node(monkeypatch, has_started):
    def shown():
        return {bool(fleet.info(node)["cluster_keepers"]) for node in fleet.alive}

    def kill_proposer(node):
        groups = node.view.fencing_table.acceptors.groups
        if not lost and groups[-1] and bool(groups[0]) == has_started:
            lost.extend(
                each for each in fleet.nodes if each.id == node.view.fencing_table.ballot.node != node.id
            )
            kill(*lost)

    fleet, lost = Fleet(0, 7, Layout(3, 1), **DURABLE).settle(), []
    write(fleet, "old")
    with monkeypatch.context() as patch:  # as while a node runs Redis
        patch.setattr(fencing, "_wanted", lambda view: fencing.NOBODY)
        fleet.run_until(lambda: shown() == {False}, "the record ends")
    fleet.after_turn = kill_proposer
    fleet.run(LONG_MS)
    assert len(lost) == 1
    assert shown() == {has_started}
    if not has_started:
        assert "send CLUSTER FORGET" in fleet.info(fleet.alive[0])["cluster_layout_obstacle"]
        for node in fleet.alive:
            fleet.ask(node, "CLUSTER", "FORGET", lost[0].id)
    assert final_value(fleet) == "old"
    assert (fleet.shape(), shown()) == ([2] * 3, {True})


def test_the_keepers_follow_failovers_in_quick_succession():
    fleet = Fleet(0, 9, Layout(3, 2), **DURABLE).settle()
    for slot in (0, 8000, 16000) * 2:
        replica = replica_of(fleet, fleet.owner_of(slot))
        fleet.ask(replica, "CLUSTER", "FAILOVER")
        fleet.run(200)
        assert replica.view.myself.owns_slots
        assert replica.view.fencing_table.acceptors.ids == replica.view.voter_ids


def test_the_only_keeper_hands_over_before_it_stops():
    fleet = Fleet(0, 2, Layout(1, 1), shutdown_on_sigterm=("failover",), **DURABLE).settle()
    write(fleet, "old")
    primary, fleet.network.max_delay_ms = fleet.owner_of(0), 100
    primary.terminate()
    fleet.run_until(lambda: not primary.is_alive, "it has stopped")
    fleet.wipe(primary, moves=True)
    assert final_value(fleet) == "old"


def test_the_record_drops_a_shard_that_has_ended():
    fleet = Fleet(0, 4, Layout(2, 1), **DURABLE).settle()
    fleet.set_layout(Layout(1, 3))
    shard = fleet.settle().owner_of(0).view.myself.shard_id
    fleet.ask(replica_of(fleet, fleet.owner_of(0)), "CLUSTER", "FAILOVER")
    fleet.run(LONG_MS)
    assert [list(node.view.fencing_table.shards) for node in fleet.nodes] == [[shard]] * 4


def test_spares_hold_no_majority():
    fleet = Fleet(0, 6, Layout(1, 2)).settle()
    kill(*spares(fleet))
    fleet.run(LONG_MS)
    write(fleet, "new")


def test_no_replica_migrates_while_the_layout_is_paused():
    fleet = Fleet(0, 6, Layout(2, 2)).settle()
    primary = fleet.owner_of(0)
    fleet.ask(primary, "CONFIG", "SET", "cluster-layout-paused", "yes")
    for _ in range(2):
        replica_of(fleet, primary).kill()
    fleet.run(2 * LONG_MS)
    assert sorted(fleet.shape()) == [1, 3]


def test_a_forgotten_node_returns_although_all_its_peers_have_left():
    fleet = Fleet(0, 3, Layout(1, 2), appendonly=True, cluster_blacklist_ttl=3).settle()
    founders = list(fleet.nodes)
    for node in founders:
        fleet.add()
        node.kill()
        fleet.settle()
    fleet.restart(founders[0])
    assert fleet.settle().shape() == [4]


def test_a_leaving_node_is_no_keeper_when_it_is_forgotten():
    fleet = Fleet(0, 4, Layout(1, 2), **DURABLE).settle()
    primary = fleet.owner_of(0)
    write(fleet, "old")
    leaving = replica_of(fleet, primary)
    gone = leaving.id
    fleet.ask(leaving, "CLUSTER", "LEAVE")
    deadline_ms = fleet.scheduler.now + LONG_MS
    fleet.scheduler.run_until(
        deadline_ms, stop=lambda: any(gone not in each.view.nodes for each in fleet.nodes)
    )
    kill(primary, leaving)
    fleet.run(LONG_MS)
    assert fleet.ask(fleet.owner_of(0), "GETSET", KEY, "new") == "old"


def test_a_replica_with_the_keys_of_an_import_is_told_of_the_claim():
    fleet = three_shards(0, **DURABLE)
    source, target = fleet.owner_of(0), fleet.owner_of(16383)
    replica = replica_of(fleet, target)
    write(fleet, "old")
    fleet.ask(target, "CLUSTER", "MIGRATION", "IMPORT", 0, 0)
    fleet.scheduler.run_until(fleet.scheduler.now + LONG_MS, stop=lambda: target.view.myself.slot_bits & 1)
    replica.kill()
    fleet.run_until(lambda: not source.view.handoffs, "the migration ends")
    target.kill()
    fleet.restart(replica)
    fleet.add()
    assert final_value(fleet) == "old"


def test_a_lost_replica_is_not_forgotten_while_another_shard_is_down():
    """It may have moved to that shard while the node that would forget it was down."""
    fleet = three_shards(spares=1)
    other_shard = [fleet.owner_of(16383), replica_of(fleet, fleet.owner_of(16383))]
    primary = fleet.owner_of(0)
    lost = replica_of(fleet, primary)
    lost_id = lost.id
    for node in other_shard:
        node.kill()
    fleet.run(LONG_MS)
    lost.kill()
    fleet.run(2 * LONG_MS)
    assert {node.is_working for node in primary.view.myself.replicas} == {True, False}
    for node in other_shard:
        fleet.restart(node)
    fleet.run_until(lambda: lost_id not in primary.view.nodes, "it is forgotten")


def test_a_primary_drops_a_lost_member_that_it_has_never_met():
    fleet = three_shards(**DURABLE)
    lost = fleet.owner_of(0)
    lost_id = lost.id
    successor = replica_of(fleet, lost)
    fleet.ask(successor, "CONFIG", "SET", "cluster-layout-paused", "yes")
    lost.kill()
    fleet.run(LONG_MS)
    fleet.wipe(lost)
    new = lost
    fleet.run(LONG_MS)
    assert lost_id not in new.view.nodes
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Confirmations, "_stalled", frozenset())  # as in the node timeout after a failover
        fleet.ask(new, "CLUSTER", "REPLICATE", successor.id)
        fleet.run(2000)
        fleet.ask(new, "CLUSTER", "FAILOVER")
        fleet.run_until(lambda: new.server.is_primary, "the new node leads")
    fleet.ask(successor, "CONFIG", "SET", "cluster-layout-paused", "no")
    fleet.run_until(lambda: lost_id not in successor.view.nodes, "the lost node is forgotten")
