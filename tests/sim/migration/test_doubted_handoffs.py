"""A second failure soon after a takeover must not delete the keys that the first one has spared."""

from __future__ import annotations

import errno

import pytest

from shoal.cluster.state.handoff_state import HANDOFFS_FIELD, WITHHELD_HANDOFFS_FIELD, Stage, parse_handoffs
from shoal.node.server.replication.auxiliary_fields import snapshot_fields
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
from tests.sim.nodes.node import PORT, Node


def take_over_with_a_slow_copy(move: Move, replica: Node) -> None:
    move.ask(replica, "CONFIG", "SET", "rdb-key-save-delay", 100_000_000)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: replica.server.replication.last_copy.is_saving, "it writes the copy")


def assert_saves_key(move: Move, node: Node) -> None:
    move.run_until(lambda: not stages(node), "the handoff ends")
    assert kept_key_counts(node) == [1]
    assert not len(node.server.keyspace)


@with_and_without_aof
def test_a_restart_during_the_copy_begins_it_again(appendonly):
    move, replica = lose_both_primaries_behind_a_partition(appendonly=appendonly)
    move.ask(replica, "SAVE")
    take_over_with_a_slow_copy(move, replica)
    move.crash_and_restart(replica)
    assert_saves_key(move, replica)


def test_a_snapshot_during_the_copy_names_the_handoff_for_a_restore_only():
    move, replica = lose_both_primaries_behind_a_partition()
    take_over_with_a_slow_copy(move, replica)
    fields = snapshot_fields(replica.server.context, replica.server.replication.stream)
    assert HANDOFFS_FIELD not in fields
    assert parse_handoffs(fields[WITHHELD_HANDOFFS_FIELD].decode()) == tuple(replica.view.handoffs.values())


def test_a_restart_leaves_stray_keys_if_nothing_was_saved_after_the_promotion():
    move, replica = lose_both_primaries_behind_a_partition(replica_kept_copies=1)
    fill_the_places_for_copies(replica)

    def break_nodes_conf(node, step):
        if node.server.is_primary:
            node.nodes_conf.error = OSError(errno.ENOSPC, "No space left on device")

    replica.before_step = break_nodes_conf
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run(1000)
    replica.before_step = lambda node, step: None
    move.crash_and_restart(replica)
    move.run(3000)
    assert_keeps_key(move, replica)


def test_a_failover_during_the_copy_leaves_stray_keys():
    move, replica = lose_both_primaries_behind_a_partition(replicas=2)
    sibling = move.shards[1][2]
    take_over_with_a_slow_copy(move, replica)
    move.run(3000)
    move.ask(sibling, "CLUSTER", "FAILOVER", "TAKEOVER")  # in sync, so it has no doubt of its own
    assert_keeps_key(move, sibling)


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_an_elected_replica_saves_the_keys_if_the_first_successor_has_never_reached_it(restarts):
    """The voters cannot tell it of the import, because they have not heard of it either."""
    move = Move((1, 2, 0), appendonly=True)
    _, first, second = move.shards[1]
    move.hold_in_snapshot()
    move.run(1500)
    move.network.cut([second.host], [first.host], port=PORT)
    move.target.kill()
    move.ask(first, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run_until(lambda: second.view.myself.primary.id == first.id, "it follows the first successor")
    if restarts:
        move.crash_and_restart(second)
        move.run(1000)
    first.kill()
    move.ask(second, "CLUSTER", "FAILOVER", "FORCE")
    move.run_until(lambda: second.server.is_primary, "it is elected")
    assert_saves_key(move, second)


def test_the_replicas_delete_the_keys_too_once_the_copy_is_complete():
    move, replica = lose_both_primaries_behind_a_partition(replicas=2)
    sibling = move.shards[1][2]
    take_over_with_a_slow_copy(move, replica)
    move.run(3000)
    assert move.ask(sibling, "CLUSTER", "GETKEYSINSLOT", 0, 10) == [KEY]
    move.network.heal()
    replica.server.config.rdb_key_save_delay = 0
    assert_saves_key(move, replica)
    move.run(1000)
    assert not stages(sibling)
    assert not len(sibling.server.keyspace)


def miss_the_claim(**directives) -> tuple[Move, Node]:
    """Kill the target's replica just before an import succeeds, and then the target."""
    move = Move((0, 1, 0), **directives)
    replica = move.shards[1][1]

    def kill_replica(target, step):
        if target.view.slot_owner[0].is_myself and replica.is_responsive:
            replica.kill()

    move.target.before_step = kill_replica
    move.hold_in_snapshot()
    move.run(1500)
    move.ask(replica, "SAVE")
    let_migration_end(move)
    assert not len(move.source.server.keyspace)
    move.target.kill()
    return move, replica


def test_a_takeover_saves_an_accepted_import_that_was_forced_back_on_its_empty_source():
    move, replica = miss_the_claim(appendonly=True)
    force_slots_on(move, move.source)
    replica.start()
    assert stages(replica) == [Stage.ACCEPTED]
    move.run(3000)
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    assert_saves_key(move, replica)


@pytest.mark.parametrize("forgets", [False, True], ids=["predecessor known", "predecessor forgotten"])
def test_a_restart_from_a_snapshot_saves_an_accepted_import_that_a_takeover_could_not_claim(forgets):
    move, replica = miss_the_claim(appendonly=False)
    move.source.kill()
    replica.start()
    move.ask(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
    if forgets:
        move.ask(replica, "CLUSTER", "FORGET", move.target.id)
    move.run(500)
    assert stages(replica) == [Stage.ACCEPTED]
    move.crash_and_restart(replica)
    assert_saves_key(move, replica)


def kill_target_before_its_claim(move: Move) -> None:
    target = move.target

    def pause_once_saved(node):
        if all(b"accepted" in bytes(each.storage.files["nodes.conf"].data) for each in move.shards[1]):
            node.pause()

    target.after_turn = pause_once_saved
    move.start()
    move.run_until(lambda: not target.is_responsive, "the target has saved the grant", every_ms=1)
    target.after_turn = lambda node: None
    target.kill()


@with_and_without_aof
def test_a_returning_target_saves_an_import_that_its_forgotten_successor_has_finished(appendonly):
    move = Move((0, 1, 0), appendonly=appendonly, save=((3600, 1),))
    successor = move.shards[1][1]
    kill_target_before_its_claim(move)
    move.run_until(
        lambda: not len(move.source.server.keyspace) and not stages(move.source), "it has finished"
    )
    successor.kill()
    force_slots_on(move, move.source)
    for node in (move.source, move.shards[2][0]):
        move.ask(node, "CLUSTER", "FORGET", successor.id)
    move.target.start()
    assert_saves_key(move, move.target)


def test_a_lone_target_that_crashes_after_the_grant_saves_no_copy():
    move = Move(appendonly=False, save=((3600, 1),))
    target = move.target
    kill_target_before_its_claim(move)
    target.start()
    assert len(target.server.keyspace) == 1
    move.finish()
    assert move.owner_of(0) is move.source
    assert not len(target.server.keyspace)
    assert kept_key_counts(target) == []


@with_and_without_aof
@pytest.mark.parametrize("durable_replicas", [0, 1])
def test_a_restart_and_a_planned_failover_during_an_import_save_no_copy(appendonly, durable_replicas):
    move = Move((1, 1, 1), appendonly=appendonly, cluster_durable_replicas=durable_replicas)
    replica = move.shards[1][1]
    move.hold_in_snapshot()
    move.run(1500)
    move.ask(replica, "SAVE")
    move.crash_and_restart(replica)
    move.run(4000)
    assert stages(replica) == [Stage.ARRIVING]
    move.ask(replica, "CLUSTER", "FAILOVER")
    move.run_until(lambda: replica.server.is_primary and not stages(replica), "it discards the import")
    assert not len(replica.server.keyspace)
    assert kept_key_counts(replica) == []


def test_a_second_successor_saves_the_keys_of_an_export_that_the_first_has_doubted():
    move = Move((2, 0, 0), appendonly=True)
    _, first, second = move.shards[0]
    move.hold_in_handoff()
    move.source.kill()
    move.network.cut([first.host, second.host], [move.target.host], port=PORT)
    move.ask(first, "CLUSTER", "FAILOVER", "TAKEOVER")
    move.run(3000)
    move.ask(second, "CLUSTER", "FAILOVER", "TAKEOVER")  # in sync, so it has no doubt of its own
    first.kill()
    move.run(1000)
    force_slots_on(move, move.target)
    assert_saves_key(move, second)
