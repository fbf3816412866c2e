"""A replica's nodes.conf and its snapshot may disagree about a migration after a restart."""

from __future__ import annotations

import errno
from functools import partial

import pytest

from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage
from tests.sim.failover.restarts import kept_key_counts
from tests.sim.migration.missed_imports import (
    assert_keeps_key,
    fill_the_places_for_copies,
    force_slots_on,
    let_migration_end,
    lose_both_primaries_behind_a_partition,
    stages,
    with_and_without_aof,
)
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.node import PORT, Node
from tests.sim.nodes.tool import run_tool
from tests.unit.server.client import fields


def full_syncs_of(move: Move, primary: Node) -> str:
    return fields(move.ask(primary, "INFO", "stats"))["sync_full"]


def restart_with_partial_resync(move: Move, replica: Node) -> None:
    primary = move.shards[0 if replica in move.shards[0] else 1][0]
    full_syncs = full_syncs_of(move, primary)
    move.crash_and_restart(replica)
    assert stages(replica)
    move.run(3000)
    assert full_syncs_of(move, primary) == full_syncs


def move_with_keys() -> Move:
    move = Move((1, 1, 0), appendonly=False)
    move.ask_all(move.source, [("SET", tag_of(0), "moves"), ("SET", tag_of(200), "stays")])
    move.ask(move.target, "SET", tag_of(next(iter(move.target.view.myself.slots()))), "stays")
    return move


@pytest.mark.parametrize("shard", [0, 1], ids=["source", "target"])
def test_a_replica_drops_a_handoff_whose_end_it_could_not_save(shard):
    move = move_with_keys()
    primary, replica = move.shards[shard]

    def break_nodes_conf(node):
        if stages(replica) and not stages(primary):
            replica.nodes_conf.error = OSError(errno.EIO, "Input/output error")

    primary.after_turn = break_nodes_conf
    move.start()
    move.run(3000)
    primary.after_turn = lambda node: None
    assert not any(map(stages, move.nodes))
    assert move.owner_of(0) is move.target
    move.ask(replica, "SAVE")
    restart_with_partial_resync(move, replica)
    assert not stages(replica)


def test_a_replica_keeps_a_handoff_that_began_after_its_snapshot():
    move = move_with_keys()
    replica = move.shards[0][1]
    move.run(500)
    move.ask(replica, "SAVE")
    move.hold_in_handoff()
    seen = []
    replica.after_turn = lambda node: seen.append((node.view.myself.is_replica, stages(node)))
    restart_with_partial_resync(move, replica)
    assert {tuple(each) for is_replica, each in seen if is_replica} == {(Stage.LEAVING,)}


def stall_at(move: Move, replica: Node, stage: Stage, begin) -> None:
    """Pause the replica and break its nodes.conf, once `begin` has led it to save this stage."""

    def break_nodes_conf(node):
        if stages(replica) == [stage] and not node.nodes_conf.error:
            node.nodes_conf.error = OSError(errno.EIO, "Input/output error")
            node.pause()

    replica.after_turn = break_nodes_conf
    begin()
    move.run_until(lambda: replica.nodes_conf.error, "the replica has saved the stage")
    replica.after_turn = lambda node: None
    let_migration_end(move)


def import_again(move: Move) -> None:
    move.start()
    move.run_until(lambda: move.status()["state"] == "success", "the slots are here")


def stall_in_import(move: Move, replica: Node) -> None:
    stall_at(move, replica, Stage.ARRIVING, move.hold_in_snapshot)


def stall_in_cancelled_import(move: Move, replica: Node) -> None:
    def cancel_an_import():
        move.hold_in_snapshot()
        move.ask(move.source, "CLUSTER", "CANCELSLOTMIGRATIONS")

    stall_at(move, replica, Stage.DISCARDING, cancel_an_import)
    import_again(move)


def stall_in_export(move: Move, replica: Node, stage=Stage.TRIMMING) -> None:
    move.start()
    move.finish()
    move.source, move.target = move.target, move.source
    stall_at(move, replica, stage, move.start)
    move.source, move.target = move.target, move.source
    import_again(move)


STALLS = {
    Stage.ARRIVING: stall_in_import,
    Stage.DISCARDING: stall_in_cancelled_import,
    Stage.TRIMMING: stall_in_export,
}
PAUSED_STALLS = {stage: partial(stall_in_export, stage=stage) for stage in PAUSED_ON_SOURCE}


def miss_an_import(move: Move, replica: Node, stage: Stage) -> None:
    """Let the replica store the keys of an import, while its nodes.conf stays at an earlier stage."""
    primary = move.target
    move.ask(primary, "SET", tag_of(next(iter(primary.view.myself.slots()))), "stays")
    (STALLS | PAUSED_STALLS)[stage](move, replica)
    replica.resume()
    move.run(3000)
    move.ask(replica, "SAVE")


@with_and_without_aof
def test_a_replica_serves_an_import_whose_end_it_could_not_save_after_a_forced_failover(appendonly):
    move = Move((0, 1, 0), appendonly=appendonly)
    replica = move.shards[1][1]
    miss_an_import(move, replica, Stage.ARRIVING)
    move.crash_and_restart(replica, move.target)
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    move.run(3000)
    assert replica.server.is_primary
    assert move.ask(replica, "GET", KEY) == "value"
    assert_keeps_key(move, replica)


@with_and_without_aof
@pytest.mark.parametrize("is_source_up", [True, False], ids=["source up", "source down"])
@pytest.mark.parametrize("stage", STALLS)
def test_an_outdated_handoff_does_not_delete_the_last_copy_after_a_takeover(appendonly, is_source_up, stage):
    move = Move((0, 1, 0), appendonly=appendonly)
    replica = move.shards[1][1]
    miss_an_import(move, replica, stage)
    move.crash_and_restart(replica, move.target, *([] if is_source_up else [move.source]))
    assert stages(replica) == [stage]
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run(5000)
    assert_keeps_key(move, replica)


@pytest.mark.parametrize("when", ["before", "after"])
def test_the_last_copy_survives_another_restart_around_the_takeover(when):
    move = Move((0, 1, 0), appendonly=False)
    replica = move.shards[1][1]
    miss_an_import(move, replica, Stage.ARRIVING)
    move.crash_and_restart(replica, move.target, move.source)
    if when == "after":
        move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run(500)
    move.ask(replica, "SAVE")
    move.crash_and_restart(replica)
    if when == "before":
        move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run(3000)
    assert_keeps_key(move, replica)


def test_a_replica_that_was_down_at_the_end_of_an_import_keeps_what_it_has():
    move = Move((0, 1, 0), appendonly=True)
    replica = move.shards[1][1]
    move.hold_in_snapshot()
    move.run(1500)
    replica.kill()
    let_migration_end(move)
    move.target.kill()
    replica.start()
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_keeps_key(move, replica)


def test_a_takeover_keeps_the_keys_of_slots_that_were_forced_on_a_third_shard():
    move = Move((0, 1, 0), appendonly=True)
    replica, third = move.shards[1][1], move.shards[2][0]
    miss_an_import(move, replica, Stage.ARRIVING)
    replica.kill()
    move.target.kill()
    move.ask_all(third, [("CLUSTER", "SETSLOT", 0, "NODE", third.id), ("CLUSTER", "BUMPEPOCH")])
    replica.nodes_conf.error = None
    replica.start()
    move.run_until(lambda: replica.view.slot_owner[0].id == third.id, "it has heard the third shard")
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_keeps_key(move, replica)


@pytest.mark.parametrize("stage", [*STALLS, *PAUSED_STALLS])
def test_a_takeover_saves_the_keys_of_slots_that_were_forced_back_on_their_empty_source(stage):
    move = Move((0, 1, 0), appendonly=True)
    replica = move.shards[1][1]
    miss_an_import(move, replica, stage)
    replica.kill()
    move.target.kill()
    force_slots_on(move, move.source)
    replica.nodes_conf.error = None
    replica.start()
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: not stages(replica), "the handoff ends")
    assert move.ask(move.source, "GET", KEY) is None
    assert kept_key_counts(replica) == [1]


@pytest.mark.parametrize("delay_ms", range(1100, 2100, 200))
def test_a_takeover_saves_an_import_whose_end_a_partition_has_hidden(delay_ms):
    """The delay shifts the partition against the pings."""
    move, replica = lose_both_primaries_behind_a_partition(delay_ms)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: not stages(replica), "the handoff ends")
    assert kept_key_counts(replica) == [1]
    assert not len(replica.server.keyspace)


def test_a_takeover_saves_that_import_although_a_late_packet_of_its_primary_has_arrived():
    move, replica = lose_both_primaries_behind_a_partition()
    primary = replica.view.myself.primary
    move.run_until(lambda: primary.has_timed_out, "the primary has timed out")
    primary.contact.data_received_ms = replica.server.keyspace.steady_ms
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: not stages(replica), "the handoff ends")
    assert kept_key_counts(replica) == [1]


def test_a_takeover_leaves_such_an_import_as_stray_keys_if_it_cannot_save_it():
    move, replica = lose_both_primaries_behind_a_partition(replica_kept_copies=1)
    fill_the_places_for_copies(replica)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_keeps_key(move, replica)
    assert sum("as stray keys" in line for line in move.log) == 1
    move.run(1500)
    assert not replica.server.replication.last_copy.blocks_discard
    move.crash_and_restart(replica)
    move.run(3000)
    assert_keeps_key(move, replica)


def test_a_cache_leaves_stray_keys_too_if_it_has_no_place_for_a_copy():
    move, replica = lose_both_primaries_behind_a_partition(replica_kept_copies=1, appendonly=False, save=())
    fill_the_places_for_copies(replica)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_keeps_key(move, replica)


def test_a_takeover_saves_no_copy_of_an_import_that_it_owns():
    move = Move((0, 1, 0), appendonly=True)
    replica = move.shards[1][1]
    miss_an_import(move, replica, Stage.ARRIVING)
    move.network.cut([replica.host], [move.target.host], port=PORT)
    move.crash_and_restart(replica)
    move.run_until(lambda: replica.view.slot_owner[0].id == move.target.id, "it has heard the claim")
    move.target.kill()
    assert stages(replica) == [Stage.ARRIVING]
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_keeps_key(move, replica)
    assert kept_key_counts(replica) == []


def test_a_takeover_in_sync_saves_no_copy_of_an_unfinished_import():
    move = Move((0, 1, 0), appendonly=True)
    replica = move.shards[1][1]
    move.hold_in_snapshot()
    move.run(1500)
    assert len(replica.server.keyspace) == 1
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: not stages(replica), "the handoff ends")
    assert not len(replica.server.keyspace)
    assert kept_key_counts(replica) == []


def test_a_restarted_target_deletes_its_partial_copy_although_the_source_is_down():
    move = Move(appendonly=True)
    move.hold_in_snapshot()
    move.run(1500)
    move.crash_and_restart(move.target, move.source)
    assert len(move.target.server.keyspace) == 1
    move.run_until(lambda: not stages(move.target), "the handoff ends")
    assert not len(move.target.server.keyspace)


def test_a_forced_repair_serves_no_partial_copy_of_a_replica_that_has_seen_the_source_fail():
    move = Move((0, 1, 0), appendonly=True)
    move.hold_in_snapshot()
    move.run(1500)
    move.source.kill()
    move.target.kill()
    move.run(6000)
    replica = move.shards[1][1]
    assert len(replica.server.keyspace) == 1
    status, document = run_tool(move, "fix", "--fix-with-unreachable-primaries", "--yes", first=replica)
    assert status == 0
    assert "has a kept copy" in str(document)
    assert move.ask(move.owner_of(0), "GET", KEY) is None


def test_a_promoted_replica_discards_an_old_snapshots_keys_of_slots_that_were_moving_back():
    move = Move((1, 0, 0), appendonly=False)
    primary, replica = move.shards[0]
    move.ask_all(primary, [("SET", tag_of(200), "stays"), ("WAIT", 1, 0)])
    move.ask(replica, "SAVE")
    move.start()
    move.finish()
    move.source, move.target = move.target, primary
    move.hold_in_snapshot()
    move.run_until(lambda: stages(replica) == [Stage.ARRIVING], "the replica has saved the import")
    move.crash_and_restart(replica, primary)
    assert len(replica.server.keyspace) == 2
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "FORCE")
    move.run_until(move.is_settled, "the replica takes over")
    assert move.ask(replica, "KEYS", "*") == [tag_of(200)]
