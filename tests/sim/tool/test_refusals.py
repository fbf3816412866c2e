"""What the tool does when the nodes refuse to move slots atomically."""

from __future__ import annotations

import pytest

from shoal.cli.errors import CliError
from shoal.node.server.cluster.migration.job import Job
from shoal.node.server.commands.cluster_mode import cluster_syncslots
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.tool import run_tool


def break_replication(move: Move, shard: int) -> None:
    commands = [("ACL", "SETUSER", "default", "-psync"), ("CLIENT", "KILL", "TYPE", "replica")]
    move.ask_all(move.shards[shard][0], commands)


def reshard(move: Move, *options):
    return run_tool(move, "reshard", "--to", move.target.id, "--ranges", "0-9", "--yes", *options)


def assert_nothing_moved(move: Move) -> None:
    assert move.ask(move.source, "GET", KEY) == "value"
    assert not len(move.target.server.keyspace)


@pytest.fixture(params=["codes", "texts"])
def release(request, monkeypatch):
    """Nodes of this release, or nodes that send no error codes, like those of 0.5.0."""
    if request.param == "texts":
        with_code = Job.valkey_status

        def without_code(job):
            return {name: value for name, value in with_code(job).items() if name != b"error_code"}

        monkeypatch.setattr(Job, "valkey_status", without_code)
        monkeypatch.setattr(cluster_syncslots, "append_code", lambda text, code: text)


@pytest.mark.parametrize("shard", [0, 1])
def test_reshard_waits_for_a_replica_and_then_names_the_option_that_ignores_it(release, shard):
    move = Move((1, 1, 0))
    break_replication(move, shard)
    started_ms = move.scheduler.now
    with pytest.raises(CliError, match=r"not in sync.*--key-by-key"):
        reshard(move, "--timeout", 5000)
    assert move.scheduler.now - started_ms >= 5000
    assert_nothing_moved(move)

    status, report = reshard(move, "--key-by-key")
    assert (status, report["moved_keys"], report["moved_atomically"]) == (0, 1, 0)


def test_reshard_goes_on_atomically_once_the_replica_has_synced(release):
    move = Move((0, 1, 0))
    move.cut_off_replica(1)
    move.ask(move.target, "CLIENT", "KILL", "TYPE", "replica")
    move.scheduler.after(4000, move.network.heal)
    status, report = reshard(move)
    assert (status, report["moved_atomically"]) == (0, 10)
    assert "not in sync" in report["warnings"][0]


def test_reshard_waits_for_a_syncing_replica_beyond_its_timeout():
    move = Move((0, 1, 0))
    move.begin_slow_sync(1, seconds=6)
    status, report = reshard(move, "--timeout", 1000)
    assert (status, report["moved_atomically"]) == (0, 10)
    assert len(report["warnings"]) == 1 and "syncing" in report["warnings"][0]


def test_a_replica_that_is_loading_does_not_count_as_lacking_the_protocol():
    move = Move((0, 1, 0))
    move.shards[1][1].server.context.gates.async_loading = True
    with pytest.raises(CliError, match=r"LOADING.*--key-by-key"):
        reshard(move, "--timeout", 1000)
    assert_nothing_moved(move)


def test_stray_keys_on_the_target_end_a_reshard_at_once(release):
    move = Move()
    move.ask(move.target, "CLUSTER", "SETSLOT", 0, "IMPORTING", move.source.id)
    move.ask_all(move.target, [("ASKING",), ("SET", f"{KEY}stray", 1), ("CLUSTER", "SETSLOT", 0, "STABLE")])
    started_ms = move.scheduler.now
    with pytest.raises(CliError, match="shoal fix --search-multiple-owners"):
        reshard(move)
    assert move.scheduler.now - started_ms < 5000
    assert move.owner_of(0) is move.source


@pytest.mark.parametrize(("side", "command"), [("target", "syncslots"), ("source", "migrateslots")])
def test_reshard_moves_key_by_key_without_the_permission(release, side, command):
    move = Move((1, 1, 0))
    move.ask(getattr(move, side), "ACL", "SETUSER", "default", f"-cluster|{command}")
    status, report = reshard(move)
    assert (status, report["moved_keys"], report["moved_atomically"]) == (0, 1, 0)
    assert "NOPERM" in report["warnings"][0]


def test_the_fallback_waits_for_the_targets_replica_too():
    move = Move((0, 1, 0))
    move.ask(move.target, "ACL", "SETUSER", "default", "-cluster|syncslots")
    break_replication(move, 1)
    with pytest.raises(CliError, match=r"1 replica out of sync.*--key-by-key"):
        reshard(move, "--timeout", 1000)
    assert_nothing_moved(move)


def test_fix_finishes_an_open_slot_without_the_targets_replica_only_if_told_to():
    move = Move((0, 1, 0))
    move.ask(move.target, "CLUSTER", "SETSLOT", 0, "IMPORTING", move.source.id)
    move.ask(move.source, "CLUSTER", "SETSLOT", 0, "MIGRATING", move.target.id)
    break_replication(move, 1)
    status, report = run_tool(move, "fix", "--yes", "--timeout", 1000)
    assert status == 1 and "--key-by-key" in str(report)
    assert_nothing_moved(move)

    assert run_tool(move, "fix", "--yes", "--key-by-key")[0] == 0
    assert move.ask(move.target, "GET", KEY) == "value"
