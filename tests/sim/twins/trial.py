"""One schedule, judged by its twin run: `python -m tests.sim --preset twins`."""

from __future__ import annotations

from contextlib import ExitStack
from unittest.mock import patch
from zlib import crc32

from shoal.cluster.ticks import CRON_MS
from tests.bench.schedules.outcome import Outcome
from tests.bench.schedules.run import Run
from tests.bench.schedules.schedule import Schedule
from tests.bench.schedules.verdict import RUNS_OF_A_DIFFERENCE, Verdict, compare, repeated
from tests.sim.checkers import Violation
from tests.sim.harness.shortcuts import shortcuts
from tests.sim.nodes.cluster import Cluster
from tests.sim.twins import redis_rules
from tests.sim.twins.testbed import Simulation


def simulate(schedule: Schedule, number: int, log: list[str], *, is_twin: bool) -> Outcome:
    """Play a schedule. The run's number selects the delays of packets and elections, and the nodes' IDs."""
    seed = crc32(f"{schedule} {number}".encode())
    simulation = Simulation(seed, **(redis_rules.DIRECTIVES if is_twin else {}))
    simulation.cluster.log = log
    with ExitStack() as stack:
        for owner, name, value in shortcuts(CRON_MS):
            stack.enter_context(patch.object(owner, name, value))
        if is_twin:
            stack.enter_context(redis_rules.redis_rules())
        return Run(schedule, simulation).play()


class Twins:
    def __init__(self, schedule: Schedule) -> None:
        self._schedule = schedule
        self.cluster = Cluster(0, ())
        """It has no nodes, only the log and the counts of all runs."""

    def __str__(self) -> str:
        return f"python -m tests.bench.schedules --servers sim twin --shrink --replay '{self._schedule}'"

    def run(self) -> None:
        verdicts = [self._run_both(0)]
        faults = set()
        while verdicts[0].faults and not faults and len(verdicts) < RUNS_OF_A_DIFFERENCE:
            verdicts.append(self._run_both(len(verdicts)))
            faults = repeated(verdict.faults for verdict in verdicts)
        texts = {fault: text for verdict in verdicts for fault, text in verdict.faults.items()}
        if faults:
            raise Violation("; ".join(f"{fault}: {texts[fault]}" for fault in sorted(faults)))
        self.cluster.counts["schedules that differed once"] += len(verdicts) > 1

    def _run_both(self, number: int) -> Verdict:
        log, counts = self.cluster.log, self.cluster.counts
        log.append(f"Run {number + 1} of the twin")
        twin = simulate(self._schedule, number, log, is_twin=True)
        log.append(f"Run {number + 1} of Shoal")
        shoal = simulate(self._schedule, number, log, is_twin=False)
        verdict = compare(shoal, twin)
        log += [f"Shoal: {shoal} | twin: {twin}", *verdict.lines]
        if number == 0:
            counts["acknowledged writes"] += sum(len(shard.written) for shard in shoal.shards.values())
            for suffix, outcome in (("", shoal), (" of the twin", twin)):
                counts[f"lost writes{suffix}"] += sum(len(shard.lost) for shard in outcome.shards.values())
                counts[f"downtime in ms{suffix}"] += sum(shard.down_ms for shard in outcome.shards.values())
        return verdict
