"""A rate limit, `shoal moves`, and a cancellation from another terminal."""

from __future__ import annotations

import argparse

import pytest

from shoal.cli.console.argument_values import byte_rate
from shoal.cli.errors import CliError, MoveCancelledError, UnavailableError
from shoal.cli.migration import atomic_mover
from shoal.cli.migration.atomic_mover import AtomicMover
from shoal.cli.topology.move_progress import CANCEL_CHANNEL, LIST_PLANS, Progress, RunningPlan, parse_plans
from tests.sim.migration.move import Move
from tests.sim.nodes.cluster import tag_of
from tests.sim.nodes.tool import run_tool

RATE = 30_000
KEYS = 180
SECONDS = 6
WAYS = ["source", "between migrations", "key by key"]


@pytest.fixture
def move():
    move = Move()
    move.ask_all(move.source, [("SET", f"{tag_of(n % 10)}{n}", "x" * 1000) for n in range(KEYS)])
    return move


def reshard(move, way, monkeypatch):
    """Move slots 0 to 9 under a limit that the source keeps, or that the tool keeps in one of two ways."""

    async def cannot(mover):
        return False

    if way == "between migrations":
        monkeypatch.setattr(AtomicMover, "can_limit_rate", cannot)
    options = ["--key-by-key"] if way == "key by key" else []
    return run_tool(
        move, "reshard", "--to", move.target.id, "--ranges", "0-9", "--rate", RATE, "-y", *options
    )


def send_later(move, delay_ms, node, *command):
    client = move.connect(node)
    move.scheduler.after(delay_ms, lambda: client.send(command))
    return client


@pytest.mark.parametrize("way", WAYS)
def test_a_move_keeps_its_rate_and_shows_its_progress_to_others(move, way, monkeypatch):
    readers = [send_later(move, 4500, node, *LIST_PLANS) for node in move.nodes]
    began_ms = move.scheduler.now
    owned_ms = []
    move.target.after_turn = lambda node: (
        node.view.myself.slot_bits >> 9 & 1 and owned_ms.append(move.scheduler.now)
    )
    status, report = reshard(move, way, monkeypatch)
    assert (status, report["moved_keys"]) == (0, KEYS + 1)
    assert (owned_ms[0] - began_ms) / 1000 == pytest.approx(SECONDS, rel=0.2)
    (plan,) = parse_plans([channel.encode() for reader in readers for channel in reader.replies[0]])
    assert (plan.total_slots, plan.rate_limit) == (10, RATE)
    assert plan.progress.total_bytes == pytest.approx(RATE * SECONDS, rel=0.2)
    assert 0.5 < plan.progress.share < 0.8 and 1 <= plan.progress.seconds_left <= 3
    assert not any(move.ask(node, *LIST_PLANS) for node in move.nodes)


@pytest.mark.parametrize(
    ("way", "side", "command"),
    [
        *((way, "source", ("PUBLISH", CANCEL_CHANNEL, "")) for way in WAYS),
        ("source", "source", ("CLUSTER", "CANCELSLOTMIGRATIONS")),
        ("source", "target", ("CLUSTER", "MIGRATION", "CANCEL", "ALL")),
    ],
)
def test_a_cancellation_ends_the_plan_with_a_true_report(move, way, side, command, monkeypatch, capsys):
    send_later(move, 2500, getattr(move, side), *command)
    with pytest.raises(MoveCancelledError) as cancelled:
        reshard(move, way, monkeypatch)
    move.run(SECONDS * 1000)
    moved = sum(move.owner_of(slot) is move.target for slot in range(10))
    assert moved < 10 and f"after {moved} of 10 slots" in str(cancelled.value)
    assert f"{10 - moved} slots are left" in capsys.readouterr().err
    assert move.is_settled() and not (move.source.view.migrating or move.target.view.importing)
    assert move.ask(move.source, "DBSIZE") + move.ask(move.target, "DBSIZE") == KEYS + 1


def test_a_cancellation_during_the_last_slots_still_ends_the_command(move, monkeypatch, capsys):
    send_later(move, 5800, move.source, "PUBLISH", CANCEL_CHANNEL, "")
    with pytest.raises(MoveCancelledError, match="after 10 of 10 slots"):
        reshard(move, "key by key", monkeypatch)
    assert "left" not in capsys.readouterr().err


def test_slots_that_have_moved_unobserved_are_not_reported_as_left(monkeypatch, capsys):
    move = Move()

    def fail_after_the_handoff(migration, expected):
        move.run_until(move.is_settled, "the nodes finish")
        raise UnavailableError("a connection has broken")

    monkeypatch.setattr(atomic_mover, "_amounts_done", fail_after_the_handoff)
    monkeypatch.setattr("shoal.cli.migration.plan_runner._MAX_ATTEMPTS", 1)
    with pytest.raises(UnavailableError):
        reshard(move, "source", monkeypatch)
    assert move.owner_of(0) is move.target and "left" not in capsys.readouterr().err


def test_moves_shows_and_cancels_a_migration_that_no_tool_runs(move):
    move.start("RATE", RATE)
    move.run(3000)
    (shown,) = run_tool(move, "moves")[1]["migrations"]
    assert (shown["slots"], shown["target"], shown["state"]) == ([[0, 9]], move.target.id, "snapshotting")
    assert shown["copied_bytes"] / shown["total_bytes"] == pytest.approx(0.5, abs=0.1)
    assert 1 <= shown["seconds_left"] <= 4

    status, report = run_tool(move, "moves", "--cancel")
    assert (status, [each["slots"] for each in report["cancelled"]]) == (0, [[[0, 9]]])
    move.assert_rolled_back("cancelled")
    assert run_tool(move, "moves")[1]["migrations"] == []


def test_moves_fails_if_a_plan_ignores_the_cancellation():
    move = Move()
    tool = move.connect(move.target)
    tool.send(("SUBSCRIBE", CANCEL_CHANNEL, RunningPlan(1, 2, Progress(3, 4, 5), 0).channel))
    (shown,) = run_tool(move, "moves")[1]["plans"]
    assert (shown["moved_slots"], shown["total_bytes"], shown["seconds_left"]) == (1, 4, 5)
    status, report = run_tool(move, "moves", "--cancel")
    assert (status, report["cancelled_plans"]) == (1, 0)
    assert ["message", CANCEL_CHANNEL, ""] in tool.replies


def test_moves_does_not_take_a_lack_of_permission_for_an_idle_cluster():
    move = Move()
    move.ask(move.source, "ACL", "SETUSER", "default", "-cluster|getslotmigrations", "-cluster|migration")
    with pytest.raises(CliError, match="NOPERM"):
        run_tool(move, "moves", "--cancel")


def test_a_user_without_channels_can_still_move_slots(move, monkeypatch):
    for node in move.nodes:
        move.ask(node, "ACL", "SETUSER", "default", "resetchannels")
    status, report = reshard(move, "source", monkeypatch)
    assert (status, report["warnings"]) == (0, [])


def test_a_rate_has_binary_units_and_a_minimum():
    assert list(map(byte_rate, ["2048", "500k", "1.5MB/s", "1 GiB"])) == [2048, 512_000, 3 << 19, 1 << 30]
    for text in ("", "0", "10", "-1MB", "fast", "1TB", "10Mbit"):
        with pytest.raises(argparse.ArgumentTypeError):
            byte_rate(text)
