"""The fencing table stays small, and its floor fences only handoffs that have ended."""

from __future__ import annotations

import pytest

from shoal.cluster.bus.messages import MessageType
from shoal.cluster.settings import Layout
from shoal.cluster.slot_owners.outdated_handoffs import is_fenced
from shoal.cluster.state.fencing_table import FencingTable, ShardEntry
from shoal.cluster.state.markers import Term
from shoal.cluster.voters import compaction
from shoal.cluster.voters.compaction import MAX_MIGRATIONS
from shoal.node.server.cluster.migration import protocol
from shoal.node.server.cluster.migration.journal import Journal
from tests.sim.layout_runs.fleet import Fleet
from tests.sim.nodes.cluster import tag_of

ENOUGH_SLOTS = range(MAX_MIGRATIONS + 2)
"""Moving these one by one makes the record too large."""
QUIET_MS = 3000


def paused_fleet(size, layout):
    fleet = Fleet(0, size, layout, appendonly=True).settle()
    fleet.ask(fleet.nodes[0], "CONFIG", "SET", "cluster-layout-paused", "yes")
    return fleet


def begin_move(fleet, slot, target):
    source = fleet.owner_of(slot)
    assert fleet.ask(source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id) == "OK"


def move_each(fleet, slots, target):
    for slot in slots:
        begin_move(fleet, slot, target)
        fleet.run(300)
        assert fleet.owner_of(slot) is target
    fleet.run(QUIET_MS)


def agreed_record(fleet):
    assert len({str(node.view.fencing_table) for node in fleet.alive}) == 1
    return fleet.alive[0].view.fencing_table


def test_the_record_stays_small_and_compacted_slots_move_again():
    fleet = paused_fleet(3, Layout(3, 0))
    first, second = map(fleet.owner_of, (0, 8000))
    fleet.ask(first, "SET", tag_of(0), "kept")
    for target in (second, first):
        move_each(fleet, range(2 * MAX_MIGRATIONS), target)
        assert len(agreed_record(fleet).migrations) <= MAX_MIGRATIONS
    assert fleet.ask(first, "GET", tag_of(0)) == "kept"


def test_the_copies_converge_when_only_one_has_a_former_shard():
    fleet = paused_fleet(3, Layout(3, 0))
    node = fleet.nodes[0]
    former_shard = "f" * 40
    node.view.fencing_table = node.view.fencing_table.merge(
        FencingTable({former_shard: ShardEntry(Term(1, node.id))})
    )
    fleet.run(QUIET_MS)
    assert former_shard not in agreed_record(fleet).shards


@pytest.mark.parametrize("has_rule", [True, False])
def test_a_handoff_that_stalls_during_many_others_still_ends(monkeypatch, has_rule):
    if not has_rule:
        monkeypatch.setattr(compaction, "_MAY_CLAIM", ())
    fleet = paused_fleet(4, Layout(4, 0))
    busy_target, slow_target = map(fleet.owner_of, (5000, 16000))
    slot, may_claim = 9000, Journal.may_claim
    with monkeypatch.context() as patch:
        patch.setattr(
            Journal, "may_claim", lambda self, each: each.slots != 1 << slot and may_claim(self, each)
        )
        begin_move(fleet, slot, slow_target)
        move_each(fleet, ENOUGH_SLOTS, busy_target)
    fleet.run(QUIET_MS)
    assert bool(slow_target.view.myself.slot_bits >> slot & 1) == has_rule
    assert len(agreed_record(fleet).migrations) <= MAX_MIGRATIONS


def test_the_floor_does_not_fence_a_handoff_to_valkey_from_a_source_with_an_old_epoch(monkeypatch):
    fleet = paused_fleet(3, Layout(3, 0))
    source, target = map(fleet.owner_of, (0, 8000))
    move_each(fleet, ENOUGH_SLOTS, target)
    record = agreed_record(fleet)
    assert source.view.myself.config_epoch < record.floor_epoch
    monkeypatch.setattr(protocol, "reply_from", lambda node_id, reply: b"OK")  # Valkey's handshake
    begin_move(fleet, 100, target)
    fleet.run_until(lambda: source.view.handoffs, "the handoff begins", every_ms=1)
    (handoff,) = source.view.handoffs.values()
    assert not is_fenced(record, handoff, source.view.myself.config_epoch, source.view.myself.shard_id)
    assert handoff.epoch < target.view.myself.config_epoch, "Valkey would claim the slot with that epoch"
    fleet.run(QUIET_MS)
    assert fleet.owner_of(100) is target


def test_compaction_waits_for_a_node_that_is_down():
    fleet = paused_fleet(6, Layout(3, 1))
    absent = next(node for node in fleet.nodes if node.view.myself.is_replica)
    absent.kill()
    fleet.run(QUIET_MS)
    move_each(fleet, ENOUGH_SLOTS, fleet.owner_of(8000))
    assert agreed_record(fleet).floor_epoch == 0
    fleet.restart(absent)
    fleet.run(QUIET_MS)
    assert len(agreed_record(fleet).migrations) <= MAX_MIGRATIONS


def test_a_node_that_never_reports_causes_no_endless_exchange(monkeypatch):
    """Redis is such a node."""

    def packets_while_idle():
        before = sum(node.view.messages_received[MessageType.MODULE] for node in fleet.nodes)
        fleet.run(10 * QUIET_MS)
        return sum(node.view.messages_received[MessageType.MODULE] for node in fleet.nodes) - before

    fleet = paused_fleet(3, Layout(3, 0))
    advance = compaction.advance
    monkeypatch.setattr(
        compaction, "advance", lambda context: context.view is fleet.nodes[0].view or advance(context)
    )
    usual = packets_while_idle()
    move_each(fleet, ENOUGH_SLOTS, fleet.owner_of(8000))
    assert agreed_record(fleet).floor_epoch == 0
    assert packets_while_idle() <= usual
