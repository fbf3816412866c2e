"""`shoal fix` after SETSLOT STABLE has left keys on the target of a move."""

from __future__ import annotations

import io

import pytest

from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.tool import run_tool

DISCARD = "fix", "--erase-stray-keys"


@pytest.fixture
def closed() -> Move:
    move = Move()
    move.send_keys(KEY)
    move.ask(move.source, "CLUSTER", "SETSLOT", 0, "STABLE")
    return move


def test_a_repair_moves_them_to_their_owner(closed):
    status, report = run_tool(closed, "fix")
    assert (status, report["accepted_losses"]) == (0, [])
    assert closed.ask(closed.owner_of(0), "GET", KEY) == "value"


def test_stray_keys_are_discarded_after_a_confirmation(closed, monkeypatch):
    closed.ask(closed.source, "SET", f"{KEY}:new", "kept")
    monkeypatch.setattr("sys.stdin", io.StringIO("no\nyes\n"))
    assert run_tool(closed, *DISCARD)[0] == 1
    assert closed.ask(closed.target, "DBSIZE") == 1
    assert run_tool(closed, *DISCARD)[0] == 0
    assert closed.ask(closed.target, "DBSIZE") == 0
    assert closed.ask(closed.source, "MGET", KEY, f"{KEY}:new") == [None, "kept"]


def test_the_keys_of_an_interrupted_move_are_not_stray():
    move = Move()
    move.send_keys(KEY)
    status, report = run_tool(move, *DISCARD, "--yes")
    assert (status, report["accepted_losses"]) == (0, [])
    assert move.ask(move.target, "GET", KEY) == "value"


def test_keys_that_the_repair_fails_to_move_are_not_discarded_in_its_next_round():
    move = Move()
    move.ask(move.source, "SET", f"{KEY}:second", "value")
    move.send_keys(KEY)
    for node in (move.source, move.target):
        move.ask_all(node, [("ACL", "SETUSER", "default", "-migrate"), ("CLUSTER", "DELSLOTS", 0)])
    status, report = run_tool(move, *DISCARD, "--yes")
    assert move.ask(move.source, "DBSIZE") + move.ask(move.target, "DBSIZE") == 2
    assert status == 1
    assert "without --erase-stray-keys" in report["errors"][-1]
