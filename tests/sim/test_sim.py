"""The simulator is deterministic, reports how to replay a failure, and finds planted bugs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.sim.__main__ import summarize
from tests.sim.bugs import bugs_of
from tests.sim.runs import Result, Settings, find_bug, is_found

REPOSITORY = Path(__file__).parents[2]


def test_the_replay_line_repeats_a_failure_with_any_hash_seed() -> None:
    settings = Settings(bug="ignore_failover_of_the_target", is_focused=True)
    line = find_bug(settings)
    _, *arguments = line.partition("#")[0].split()
    trace = settings.run(int(arguments[arguments.index("--seed") + 1]), keeps_trace=True).trace
    replay = subprocess.run(
        [sys.executable, *arguments, "--trace", "0"],
        cwd=REPOSITORY,
        env={**os.environ, "PYTHONHASHSEED": "random"},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert (replay.returncode, replay.stdout.splitlines()) == (1, [*trace, line])


def test_the_totals_survive_an_interrupt(capsys) -> None:
    def results():
        yield Result(True, Counter({"seeds": 1, "acknowledged writes": 1234}), "", [])
        raise KeyboardInterrupt

    assert summarize(results()) == 130
    assert "acknowledged writes 0 1,234 1,234" in " ".join(capsys.readouterr().out.split())


def test_a_former_spare_may_discard_the_old_files_of_another_shard() -> None:
    assert Settings().run(541631908).problem == ""


def test_a_shared_change_counts_although_its_node_leaves_before_the_reply() -> None:
    assert Settings(seconds=10, features=("all",)).run(1730311).problem == ""


def test_an_edit_that_arrives_after_a_soft_reset_stays_local() -> None:
    assert Settings(seconds=10).run(1780012).problem == ""


@pytest.mark.parametrize("bug", bugs_of(""))
def test_a_planted_bug_is_found(bug: str) -> None:
    """`python -m tests.sim --find-bugs` does the same with ordinary runs, which takes longer."""
    assert is_found(bug)
