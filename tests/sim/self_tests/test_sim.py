"""The simulator is deterministic, reports how to replay a failure, and finds planted bugs."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests.sim.__main__ import summarize
from tests.sim.harness.bugs import bugs_of
from tests.sim.harness.presets import MIX, PRESETS
from tests.sim.harness.runs import Result, Settings, find_bug, is_found, mixed_run

REPOSITORY = Path(__file__).parents[3]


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


def test_the_mix_has_every_preset_that_must_pass_and_favors_planned_operations() -> None:
    runs = [mixed_run(number) for number in range(7, 7 + len(MIX))]
    presets = Counter(settings.preset for settings, _ in runs)
    assert presets.keys() == {"", *PRESETS} - {"twins"}  # some of its seeds differ by design
    assert presets["planned"] >= len(runs) / 4
    assert len({seed for _, seed in runs}) == len(runs)


@pytest.mark.parametrize("bug", bugs_of("harness"))
def test_a_planted_bug_is_found(bug: str) -> None:
    """`python -m tests.sim --find-bugs` does the same with ordinary runs, which takes longer."""
    assert is_found(bug)
