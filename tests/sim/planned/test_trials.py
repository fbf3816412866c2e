"""A sample of `python -m tests.sim --preset planned`, and the bugs that it must find."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.sim.costs.meter import WAITS
from tests.sim.harness.bugs import bugs_of
from tests.sim.harness.runs import Settings, is_found
from tests.sim.planned.coverage import PAIRS, SEEDS_FOR_ALL_PAIRS, report_coverage
from tests.sim.planned.ending import Ending
from tests.sim.planned.stalls import StalledTrial
from tests.sim.planned.trial import Trial


@pytest.mark.parametrize("seed", range(5))
def test_planned_operations_lose_nothing_and_cause_no_needless_wait(seed):
    trial = Trial(seed)
    trial.run()
    assert not trial.cluster.counts[WAITS]


@pytest.mark.parametrize("seed", range(2))
def test_planned_operations_lose_nothing_in_durable_mode(seed):
    Trial(seed, is_durable=True).run()


def test_planned_operations_lose_nothing_on_slow_machines():
    StalledTrial(21).run()


class InterruptedRemoval(Trial):
    """A primary is removed while its replica is stopped, and the operator never sees the tool's end."""

    def _run_episodes(self):
        cluster = self.cluster
        primaries = sorted(cluster.primaries, key=lambda node: node.view.myself.slot_count)
        primary = next(node for node in primaries if cluster.replicas_of(node))
        other = next(node for node in reversed(primaries) if node is not primary)
        self.stranded = cluster.replicas_of(primary)[0]
        for node in (primary, *cluster.replicas_of(primary)):
            self._terminal.scripts.send(node, "CONFIG", "SET", "cluster-allow-replica-migration", "no")
        yield 1000
        self._operator.stop_replica([self.stranded])
        yield 3 * cluster.options.node_timeout_ms
        cluster.leaving[primary] = primary.id
        self._terminal.shoal(other, "del-node", primary.id, "--yes")
        while self._terminal.is_busy:
            yield 1000
        yield from self._end()


def test_the_operator_moves_the_stopped_replica_of_a_primary_that_an_interrupted_removal_has_reset():
    trial = InterruptedRemoval(873406204)
    trial.run()
    assert any(f"{trial.stranded}: CLUSTER REPLICATE" in line for line in trial.cluster.log)


def test_the_operator_does_not_finish_while_a_durable_shard_has_no_replica():
    trial = Trial(0, is_durable=True)
    cluster = trial.cluster
    cluster.form()
    primary = next(node for node in cluster.primaries if node.view.myself.slot_count)
    cluster.run_until(lambda: not primary.server.gates.durability_problem, "it accepts writes")
    cluster.removed += cluster.replicas_of(primary)
    ending = Ending(cluster, trial._operator, trial._terminal, trial._workload)
    assert f"{primary} has no replica" in ending._problems()


@pytest.mark.parametrize("bug", bugs_of("planned"))
def test_a_planted_bug_is_found(bug):
    assert is_found(bug)


def test_a_failure_names_its_schedule_and_repeats_with_its_seed():
    settings = Settings(bug=bugs_of("planned")[0])
    seed, first = next(
        (seed, run) for seed in range(20) if (run := settings.run(seed, keeps_trace=True)).problem
    )
    command, *schedule = first.problem.splitlines()
    assert command.startswith(f"python -m tests.sim --seed {seed} ")
    assert any("restart the cluster" in line for line in schedule)
    assert settings.run(seed, keeps_trace=True).trace == first.trace


def test_enough_seeds_must_reach_every_pair(capsys):
    totals = Counter({"seeds": SEEDS_FOR_ALL_PAIRS, **dict.fromkeys(PAIRS, 1)})
    assert report_coverage(totals)
    del totals["fix", "election"]
    assert not report_coverage(totals)
    assert "0 times: fix during election" in capsys.readouterr().out
