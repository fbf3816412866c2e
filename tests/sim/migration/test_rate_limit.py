"""CLUSTER MIGRATESLOTS with RATE, on the simulator's clock."""

from __future__ import annotations

from itertools import count

import pytest

from tests.sim.migration.move import TAG, Move

RATE = 50_000
SECONDS = 4
VALUE = "x" * 1000


def filled(**directives) -> Move:
    """Make a cluster whose moving slots take `SECONDS` to copy."""
    move = Move(**directives)
    move.ask_all(move.source, [("SET", f"{TAG}{n}", VALUE) for n in range(RATE * SECONDS // len(VALUE))])
    return move


def write_until_moved(move: Move, bytes_per_second: int) -> float:
    """Check that the target gets every acknowledged write. Returns the seconds until the slots have moved."""
    began_ms = move.scheduler.now
    value = "y" * (bytes_per_second // 20)
    client = move.connect(move.source)
    for number in count():
        if move.owner_of(0) is move.target or number > 1000:
            break
        client.send(("SET", f"{TAG}new{number}", value))
        move.run(50)
    seconds = (move.scheduler.now - began_ms) / 1000
    assert move.finish()["state"] == "success"
    written = [f"{TAG}new{n}" for n, reply in enumerate(client.replies) if reply == "OK"]
    assert move.ask(move.target, "EXISTS", *written) == len(written)
    return seconds


def test_the_source_keeps_to_the_rate_in_every_second():
    move = filled()
    move.start("RATE", RATE)
    for second in range(1, SECONDS):
        move.run(1000)
        assert move.status()["copied_bytes"] == pytest.approx(second * RATE, abs=0.15 * RATE)
    assert move.finish()["state"] == "success"


def test_writes_count_against_the_rate():
    move = filled()
    move.start("RATE", RATE)
    seconds = write_until_moved(move, RATE // 3)
    assert move.status()["copied_bytes"] / seconds == pytest.approx(RATE, rel=0.1)


def test_writes_above_the_rate_neither_keep_a_move_from_ending_nor_prolong_its_pause():
    move = filled()
    move.start("RATE", RATE)
    assert SECONDS < write_until_moved(move, 5 * RATE) < 2.2 * SECONDS
    (job,) = move.source.server.slot_migrations.jobs.values()
    assert job.pause_ms < 50


def test_the_rate_gives_way_before_the_collected_writes_fail_the_move():
    move = filled()
    move.ask(move.source, "CONFIG", "SET", "client-output-buffer-limit", f"replica {2 * RATE} 0 0")
    move.start("RATE", RATE)
    assert write_until_moved(move, RATE) < SECONDS / 2
