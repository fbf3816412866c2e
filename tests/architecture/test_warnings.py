"""No warning of the tool speaks of missing, stale, revived or evicted data. That is an error, or forced."""

from __future__ import annotations

import ast
import json
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.support.data_warnings import LOSS, check_status

CLI = Path(__file__).parents[2] / "cli"

RELAYED = {
    "commands.call.run_call": "a node that is down, if the command does not cover all keys",
    "commands.check.run_check": "failures that the cluster would not survive",
    "commands.check._check_settings": "settings that differ, or are risky",
    "commands.check._print_conditions": "what limits a node that serves",
    "commands.check._print_durable_findings": "a durable shard that has no replica to spare",
    "commands.create.run_create": "a node that is not ready, in a cluster that serves",
    "commands.create._complete_existing": "the steps that add an outsider",
    "commands.create._plan": "a witness in durable mode",
    "commands.create._warn_of_risks": "wildcard addresses, and too few voters",
    "commands.events.run_events": "nodes that give no events",
    "commands.lost_folders.replace_lost_nodes": "the warnings of add-node and del-node",
    "commands.ls.run_ls": "a folder that cannot be read",
    "commands.rebalance.run_rebalance": "an interrupted plan",
    "commands.reshard.run_reshard": "an interrupted plan",
    "commands.scale._report": "too few voters",
    "commands.why._print_summary": "the findings that affect no client now, including past losses",
    "diagnosis.plans.warn_of_new_cluster": "failures that the cluster would not survive",
    "local.banner.print": "too few voters",
    "local.startup._check_unmanaged": "an absent node without slots",
    "migration.capacity.require_durable_replicas": "a target without replicas, in a dry run",
    "migration.progress.warn": "the texts of its callers, which are checked there",
    "settings.joining.copy_settings": "settings that differ",
}
"""The functions that warn with a text from elsewhere, and what that text is about."""


@cache
def warnings() -> list[tuple[str, str]]:
    """Return the function and the literal text of each use of `warning` or `warn`."""
    return [each for path in sorted(CLI.rglob("*.py")) for each in _warnings_in(path)]


def _warnings_in(path: Path) -> Iterator[tuple[str, str]]:
    source = path.read_text(encoding="utf-8")
    if ".warn" not in source:
        return
    module = ".".join(path.relative_to(CLI).with_suffix("").parts)
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            calls = {each.func: each for each in ast.walk(function) if isinstance(each, ast.Call)}
            for use in filter(_is_warning, ast.walk(function)):
                yield f"{module}.{function.name}", _literal_text(calls[use]) if use in calls else ""


def _is_warning(node: ast.AST) -> bool:
    if not (isinstance(node, ast.Attribute) and node.attr in ("warning", "warn")):
        return False
    return not ast.unparse(node.value).endswith(("last_resort", "self", "warnings", "item"))  # no printers


def _literal_text(call: ast.Call) -> str:
    """Join the strings in a call. Empty if they have too few words to show what it is about."""
    constants = (each.value for each in ast.walk(call) if isinstance(each, ast.Constant))
    text = " ".join(each for each in constants if isinstance(each, str))
    return text if len(text.split()) > 2 else ""


def test_no_warning_speaks_of_a_loss() -> None:
    assert len(warnings()) > 50
    found = [(place, text) for place, text in warnings() if LOSS.search(text)]
    assert not found, "use printer.loss or refuse_unless_forced"


def test_each_warning_with_a_text_from_elsewhere_has_been_reviewed() -> None:
    assert {place for place, text in warnings() if not text} <= RELAYED.keys()


def document(*, ok: bool, warning: str = "") -> str:
    return json.dumps({"ok": ok, "warnings": [warning]}, indent=2)


@pytest.mark.parametrize(
    ("status", "output"),
    [
        (0, "[WARNING] This backup lacks 5461 slots.\n[OK] Restored 1 key."),
        (0, "[WARNING] The slots will not fit on a:1: It will evict keys to make room."),
        (0, "[WARNING] Killed 1 node that neither stopped within 10 s nor saved data."),
        (0, "[WARNING] Ignoring appendonly.aof, which is not a snapshot of this backup."),
        (0, "[ERR] Anything."),
        (0, document(ok=True, warning="No users were copied, because a:1 refuses ACL LIST.")),
        (0, document(ok=False)),
        (1, document(ok=True)),
    ],
)
def test_the_runners_reject_a_status_that_hides_a_problem(status: int, output: str) -> None:
    with pytest.raises(AssertionError):
        check_status(["restore"], status, output)


def test_the_runners_accept_risks_and_forced_losses() -> None:
    check_status(["check"], 0, "[WARNING] Node 1 is lost: another node has taken its address.")
    check_status(["restore"], 0, "[ACCEPTED] This backup lacks 5461 slots.")
    check_status(["restore"], 1, "[ERR] This backup lacks 5461 slots.")
