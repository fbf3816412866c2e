"""`shoal fix` after a slot was reassigned by force, and its former owner kept the keys."""

from __future__ import annotations

import io

import pytest

from shoal.cli.errors import CliError
from tests.sim.migration.move import KEY, Move
from tests.sim.nodes.tool import run_tool

DISCARD = "fix", "--erase-stray-keys"


@pytest.fixture
def reassigned() -> Move:
    move = Move()
    move.ask_all(move.target, [("CLUSTER", "BUMPEPOCH"), ("CLUSTER", "SETSLOT", 0, "NODE", move.target.id)])
    move.run_until(lambda: 0 in move.source.view.importing, "the former owner learns of it")
    return move


def test_a_repair_brings_them_back_only_with_force(reassigned):
    assert "--erase-stray-keys" in run_tool(reassigned, "fix", "--dry-run")[1]["errors"][-1]
    with pytest.raises(CliError, match="brings back stray keys"):
        run_tool(reassigned, "fix", "--yes")
    assert reassigned.ask(reassigned.source, "DBSIZE") == 1
    status, report = run_tool(reassigned, "fix", "--force")
    (loss,) = report["accepted_losses"]
    assert status == 0 and "outdated" in loss and KEY in loss
    assert reassigned.ask(reassigned.owner_of(0), "GET", KEY) == "value"


def test_stray_keys_are_discarded_after_a_confirmation(reassigned, monkeypatch):
    reassigned.ask(reassigned.target, "SET", f"{KEY}:new", "kept")
    monkeypatch.setattr("sys.stdin", io.StringIO("no\nyes\n"))
    assert run_tool(reassigned, *DISCARD)[0] == 1
    assert reassigned.ask(reassigned.source, "DBSIZE") == 1
    assert run_tool(reassigned, *DISCARD)[0] == 0
    assert reassigned.ask(reassigned.source, "DBSIZE") == 0
    assert reassigned.ask(reassigned.target, "MGET", KEY, f"{KEY}:new") == [None, "kept"]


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
