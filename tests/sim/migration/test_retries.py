"""What delays a migration, what CLUSTER MIGRATION IMPORT retries, and what ends the wait of redis-cli."""

from __future__ import annotations

import pytest
from hiredis import ReplyError

from shoal.cluster.bus.versions import Version
from shoal.node.server.cluster.migration.slot_migrations import MAX_RETRIES
from tests.sim.migration.move import KEY, TAG, Move

SYNC_SECONDS = 12
"""Longer than every timeout of a migration, with `repl_timeout=5`."""


class Import(Move):
    """A move as redis-cli starts and watches it."""

    def start(self) -> None:
        self.name = self.ask(self.target, "CLUSTER", "MIGRATION", "IMPORT", 0, 9)

    def task(self, node=None) -> dict:
        tasks = self.ask(node or self.target, "CLUSTER", "MIGRATION", "STATUS", "ID", self.name)
        return dict(zip(tasks[0][::2], tasks[0][1::2], strict=True)) if tasks else {"state": ""}

    def outcome(self) -> str:
        """Wait as redis-cli does: until both nodes say "completed", or one says "canceled"."""
        for _ in range(60):
            states = {self.task(node)["state"] for node in (self.source, self.target)}
            if states == {"completed"} or "canceled" in states:
                self.run_until(self.is_settled, "the migration ends")
                return "canceled" if "canceled" in states else "completed"
            self.run(1000)
        return "hangs"


@pytest.mark.parametrize("kind", [Move, Import])
@pytest.mark.parametrize("shard", [0, 1])
def test_a_syncing_replica_delays_a_migration_for_as_long_as_it_takes(kind, shard):
    move = kind((1, 1, 0), repl_timeout=5)
    move.begin_slow_sync(shard, SYNC_SECONDS)
    move.start()
    move.run((SYNC_SECONDS - 2) * 1000)
    waiting = move.status(move.target if (kind, shard) == (Import, 1) else move.source)
    assert "syncing" in waiting["message"] and not waiting["copied_bytes"]
    assert (move.finish()["state"], move.status()["message"]) == ("success", "")
    assert kind is Move or move.task()["retries"] == 0


@pytest.mark.parametrize("has_begun", [False, True])
def test_an_import_is_retried_until_the_target_has_memory(has_begun):
    move = Import()
    move.ask(move.target, "SET", "{c}own", "x" * 100_000)
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 100_000_000)
    if has_begun:
        move.start()
        move.run(500)
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 50_000)
    if not has_begun:
        move.start()
    move.run(2500)
    assert "OOM" in move.task()["last_error"]
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 0)
    move.ask(move.source, "CONFIG", "SET", "rdb-key-save-delay", 0)
    assert move.outcome() == "completed" and move.task()["retries"] > 0
    assert move.ask(move.target, "GET", KEY) == "value"


def test_an_import_is_retried_after_a_broken_connection():
    move = Import()
    move.hold_in_snapshot()
    move.ask(move.target, "CLIENT", "KILL", "TYPE", "normal")
    move.ask_all(move.source, [("SET", KEY, "new"), ("CONFIG", "SET", "rdb-key-save-delay", 0)])
    assert move.outcome() == "completed"
    assert move.task()["retries"] == move.task(move.source)["retries"] == 1
    assert move.ask(move.target, "GET", KEY) == "new"


@pytest.mark.parametrize(
    ("side", "command", "reason"),
    [
        ("source", "FLUSHALL", "Data was flushed"),
        ("source", "CLUSTER CANCELSLOTMIGRATIONS", "cancelled"),
        ("target", "FLUSHALL", "Data was flushed"),
    ],
)
def test_an_import_that_either_side_has_given_up_is_canceled(side, command, reason):
    move = Import()
    move.hold_in_snapshot()
    move.ask(getattr(move, side), *command.split())
    assert move.outcome() == "canceled" and move.owner_of(0) is move.source
    assert move.task()["state"] == "canceled" and reason in move.task()["last_error"]


def test_an_import_that_cannot_fit_is_canceled_without_a_retry():
    move = Import()
    move.ask(move.source, "SET", TAG, "x" * 600_000)
    move.ask(move.target, "CONFIG", "SET", "maxmemory", 500_000)
    move.start()
    assert (move.outcome(), move.task()["retries"]) == ("canceled", 0)
    assert "maxmemory is 500000" in move.task()["last_error"]


def test_a_failover_of_the_source_cancels_an_import():
    move = Import((1, 0, 0))
    move.hold_in_snapshot()
    move.ask(move.shards[0][1], "CLUSTER", "FAILOVER")
    assert move.outcome() == "canceled"


def test_an_import_can_be_cancelled_between_two_attempts():
    move = Import()
    move.hold_in_snapshot()
    move.ask(move.target, "CLIENT", "KILL", "TYPE", "normal")
    move.run(300)
    with pytest.raises(ReplyError, match="overlapping"):
        move.start()
    assert move.ask(move.target, "CLUSTER", "MIGRATION", "CANCEL", "ID", move.name) == 1
    assert move.outcome() == "canceled" and move.owner_of(0) is move.source


def test_an_import_from_another_server_is_refused_at_once():
    move = Import()
    move.source.pause()
    move.run(20)
    move.target.view.nodes[move.source.id].contact.version = Version.FOREIGN
    with pytest.raises(ReplyError, match="not a Shoal node"):
        move.start()


def test_slots_do_not_move_to_a_target_that_would_refuse_their_writes():
    move = Import()
    move.ask(move.target, "CONFIG", "SET", "min-replicas-to-write", 1)
    move.start()
    assert (move.outcome(), move.task()["retries"]) == ("canceled", MAX_RETRIES)
    assert "min-replicas-to-write" in move.task()["last_error"]
    assert move.ask(move.source, "SET", KEY, "new") == "OK"


def test_a_target_that_loses_its_required_replica_during_the_copy_gives_up():
    move = Move((0, 1, 0))
    move.ask(move.target, "CONFIG", "SET", "min-replicas-to-write", 1)
    move.hold_in_snapshot()
    move.shards[1][1].kill()
    assert "min-replicas-to-write" in move.finish()["message"]
    assert move.owner_of(0) is move.source
