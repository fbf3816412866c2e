"""With snapshots and no AOF, a migration loses no saved key and duplicates none."""

from __future__ import annotations

import errno

import pytest

from shoal.node.server.cluster.migration.snapshots import Snapshots
from tests.sim.checkers import Violation
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.storage import MemoryDisk

SLOW_DISK_MS = 300


def saved_move(replicas=(0, 0, 0), **directives) -> Move:
    move = Move(replicas, save=((3600, 1),), **directives)
    for node in move.nodes:
        move.ask(node, "SAVE")
    return move


def fail_saves(node) -> None:
    """The disk has room for nodes.conf, but not for a snapshot."""

    def rename(source, target):
        if target.name == node.server.config.dbfilename:
            raise OSError(errno.ENOSPC, "No space left on device")
        MemoryDisk.rename(disk, source, target)

    disk = node.process.disk
    disk.rename = rename


def repair_saves(node) -> None:
    del node.process.disk.rename


def has_slots(move: Move) -> bool:
    return bool(move.target.view.myself.slot_bits & 1)


def restart_and_check(move: Move, nodes, value: str) -> None:
    for node in nodes:
        node.kill(loses_power=True)
    for node in nodes:
        node.start()
    move.run_until(move.is_settled, "the migration ends")
    if move.ask(move.owner_of(0), "GET", KEY) != value:
        raise Violation("a saved key is lost")
    if sum(len(shard[0].server.keyspace) for shard in move.shards) != 1 or move.source.view.importing:
        raise Violation("a saved key is duplicated")


def crash(side: str, moment: str) -> None:
    move = saved_move()
    victims = [
        node for name, node in (("source", move.source), ("target", move.target)) if side in (name, "both")
    ]
    for node in victims:
        node.storage.latency_ms = SLOW_DISK_MS
    move.start()
    moments = {
        "first save": lambda: move.target.server.arbiter.is_saving,
        "claim": lambda: has_slots(move),
        "deletion": lambda: not len(move.source.server.keyspace),
        "success": lambda: not move.source.server.slot_migrations.running,
    }
    move.run_until(moments[moment], moment, every_ms=1)
    restart_and_check(move, victims, "value")


@pytest.mark.parametrize("moment", ["first save", "claim", "deletion", "success"])
@pytest.mark.parametrize("side", ["source", "target", "both"])
def test_a_crash_loses_no_saved_key_and_duplicates_none(side, moment):
    crash(side, moment)


@pytest.mark.parametrize(("side", "violation"), [("target", "lost"), ("source", "duplicated")])
def test_a_migration_that_waits_for_no_snapshot_is_found(monkeypatch, side, violation):
    monkeypatch.setattr(Snapshots, "_save", lambda snapshots: iter(()))
    with pytest.raises(Violation, match=violation):
        crash(side, "success")


def move_with_a_late_write(**directives) -> Move:
    """The write is not in the target's first snapshot, and the source has saved it."""
    move = saved_move(**directives)
    move.target.storage.latency_ms = SLOW_DISK_MS
    move.start()
    move.run_until(lambda: move.target.server.arbiter.is_saving, "the target saves")
    assert move.ask_all(move.source, [("SET", KEY, "late"), ("SAVE",)]) == ["OK", "OK"]
    return move


def test_success_means_that_the_target_has_saved_the_last_writes_and_the_pause_had_no_save():
    move = move_with_a_late_write()
    source = move.source.server
    move.run_until(lambda: source.gates.paused_slots, "the pause", every_ms=1)
    while source.gates.paused_slots and not has_slots(move):
        assert not move.target.server.arbiter.is_saving
        move.run(1)
    move.run_until(lambda: not source.slot_migrations.running, "success", every_ms=1)
    (job,) = source.slot_migrations.jobs.values()
    assert job.pause_ms < 2 * SLOW_DISK_MS  # one fsync, for the target's handoff
    restart_and_check(move, [move.target], "late")


def test_the_targets_snapshot_does_not_outlive_the_migration_in_its_header():
    move = saved_move()
    move.start()
    assert move.finish()["state"] == "success"
    move.target.kill()
    move.target.start()
    assert move.target.server.rdb.keys_loaded == 1
    assert not any(b":arriving:" in bytes(file.data) for file in move.target.storage.files.values())


def test_replicas_save_too():
    move = saved_move((1, 1, 0))
    move.start()
    move.finish()
    move.run(500)
    for (_, replica), keys in zip(move.shards, (0, 1), strict=False):
        replica.kill()
        replica.start()
        assert replica.server.rdb.keys_loaded == keys


@pytest.mark.parametrize("stops_writes", [True, False])
def test_a_target_with_a_full_disk_gets_no_slots(stops_writes):
    move = saved_move(stop_writes_on_bgsave_error=stops_writes)
    fail_saves(move.target)
    move.start()
    move.run_until(lambda: move.status()["state"] == "failed", "the migration fails")
    repair_saves(move.target)
    move.assert_rolled_back("cannot write to its disk")


@pytest.mark.parametrize("side", ["source", "target"])
def test_a_save_that_fails_after_the_handoff_is_reported_and_repeated(side):
    move = move_with_a_late_write()
    move.run_until(lambda: has_slots(move), "the claim", every_ms=1)
    fail_saves(getattr(move, side))
    move.run_until(lambda: "snapshot" in move.status()["message"], "the source reports it")
    assert move.status()["state"] == "cleaning-up"
    assert move.ask(move.target, "GET", KEY) == "late"
    repair_saves(getattr(move, side))
    status = move.finish()
    assert (status["state"], status["message"]) == ("success", "")
    restart_and_check(move, [move.source, move.target], "late")
