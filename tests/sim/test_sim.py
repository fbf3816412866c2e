"""The simulator passes, is deterministic, and finds planted bugs."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.sim import planted_bugs
from tests.sim.__main__ import run_seed
from tests.sim.world import World

REPOSITORY = Path(__file__).parents[2]
MAX_SEEDS = 300
COUNTEREXAMPLES = (607, 796, 927)
"""Seeds that have found a bug and lie beyond those that `python -m tests` runs."""


@pytest.mark.parametrize("seed", COUNTEREXAMPLES)
def test_a_cluster_survives(seed: int) -> None:
    assert run_seed(seed) is None


def test_one_seed_is_one_run() -> None:
    worlds = [World(3), World(3), World(4)]
    for world in worlds:
        world.run()
    assert worlds[0].digest == worlds[1].digest != worlds[2].digest
    assert worlds[0].steps == worlds[1].steps


def test_a_run_does_not_depend_on_the_hash_seed() -> None:
    outputs = set()
    for hash_seed in ("1", "2"):
        finished = subprocess.run(
            [sys.executable, "-m", "tests.sim", "--seed", "5", "--trace", "1000"],
            cwd=REPOSITORY,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            timeout=120,
            check=True,
        )
        outputs.add(finished.stdout)
    assert len(outputs) == 1
    assert "digest" in outputs.pop()


def test_a_failing_run_says_how_to_repeat_it(monkeypatch: pytest.MonkeyPatch) -> None:
    planted_bugs.never_clear_fail(monkeypatch)
    line = next(line for seed in range(20) if (line := run_seed(seed)))
    assert line.startswith("python -m tests.sim --seed ")
    assert "suspects" in line
    assert "node_timeout_ms=" in line


@pytest.mark.parametrize(
    ("plant", "violation", "first_seed"),
    [
        (planted_bugs.vote_twice, "votes in epoch", 10),
        (planted_bugs.win_with_one_vote, "was won by", 9),
        (planted_bugs.keep_epoch_collisions, "config epochs of owners collide", 10),
        (planted_bugs.never_clear_fail, "suspects", 0),
        (planted_bugs.fail_over_before_catching_up, "a manual failover", 24),
        (planted_bugs.skip_fsync, "but came back with", 6),
        (planted_bugs.ignore_failed_saves, "but came back with", 18),
        (planted_bugs.trust_data_after_changing_shards, "competes without the data", 14),
        (planted_bugs.trust_any_data_after_a_restart, "competes without the data", 117),
        (planted_bugs.keep_shard_id_after_a_reset, "competes without the data", 24),
        (planted_bugs.keep_open_slots_from_replicas, "lacks", 42),
        (planted_bugs.ignore_failover_of_the_target, "demoted primary", 12),
        (planted_bugs.take_a_reset_for_a_failover, "lacks its keys", 18),
        (planted_bugs.delete_foreign_keys_at_start, "lacks", 32),
        (planted_bugs.let_concurrent_reshards_race, "lacks", 10),
    ],
)
def test_a_planted_bug_is_found(plant, violation, first_seed, monkeypatch) -> None:
    """`first_seed` finds the bug. A change of the rules can change its run, so later seeds are tried too."""
    plant(monkeypatch)
    failures = filter(None, map(run_seed, range(first_seed, first_seed + MAX_SEEDS)))
    assert violation in next(failures, "no seed failed")
