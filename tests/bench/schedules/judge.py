"""Runs schedules on several servers side by side, and reports where the first server does worse."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import starmap
from multiprocessing.pool import ThreadPool
from pathlib import Path
from typing import NamedTuple

from tests.bench.schedules import servers
from tests.bench.schedules.node import FellBehindError
from tests.bench.schedules.schedule import Schedule
from tests.bench.schedules.servers import Played, Submit
from tests.bench.schedules.shrinker import shrink
from tests.bench.schedules.verdict import RUNS_OF_A_DIFFERENCE, Fault, Verdict, compare, repeated

PASSES, DIFFERED_ONCE, DIFFERS, NOT_JUDGED = "passes", "differed once", "DIFFERS", "NOT JUDGED"


@dataclass
class Round:
    """One run on each server. The first one is judged, and the others are its references."""

    runs: dict[str, Played]
    verdicts: dict[str, Verdict] = field(init=False)

    def __post_init__(self) -> None:
        (_, subject), *references = self.runs.items()
        self.verdicts = {name: compare(subject.outcome, each.outcome) for name, each in references}

    @property
    def faults(self) -> set[Fault]:
        return {fault for verdict in self.verdicts.values() for fault in verdict.faults}

    def describe(self) -> list[str]:
        lines = [" | ".join(f"{server}: {run.outcome}" for server, run in self.runs.items())]
        lines += [f"  {line} [{name}]" for name, verdict in self.verdicts.items() for line in verdict.lines]
        return lines

    def explain(self) -> list[str]:
        """Say which node has served when, and what has happened beyond the schedule."""
        lines = []
        for name, run in self.runs.items():
            lines.append(f"  {name}: {'; '.join(shard.timeline for shard in run.outcome.shards.values())}")
            lines += [f"  {name}: {note}" for note in run.outcome.notes]
        return lines


class Case(NamedTuple):
    name: str
    schedule: Schedule
    rounds: Sequence[Round] = ()
    obstacle: str = ""
    """Why it has no rounds."""

    @property
    def faults(self) -> set[Fault]:
        return repeated(each.faults for each in self.rounds)

    @property
    def result(self) -> str:
        if not self.rounds:
            return NOT_JUDGED
        if self.faults:
            return DIFFERS
        return DIFFERED_ONCE if self.rounds[0].faults else PASSES

    def describe(self) -> str:
        title = f"{self.name} {self.result}:"
        if not self.rounds:
            return f"{title} every run fell behind: {self.obstacle}"
        first, *others = self.rounds
        lines = first.describe() + (first.explain() if others else [])
        lines += [line for each in others for line in each.describe()]
        if len(lines) == 1:
            return f"{title} {lines[0]}"
        return "\n  ".join([title, f"--replay '{self.schedule}'", *lines])

    def keep_logs(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for number, each in enumerate(self.rounds, 1):
            for server, run in each.runs.items():
                path = folder / f"{self.name.replace(' ', '-')}-run-{number}-{server}.log"
                path.write_text("\n".join(run.log) + "\n")


class Judge:
    """Its methods wait for the workers, so each case needs a thread."""

    def __init__(self, workers: dict[str, Submit]) -> None:
        self._workers = workers

    def _rounds(self, schedule: Schedule, *numbers: int) -> list[Round]:
        started = [
            {name: submit(schedule, number) for name, submit in self._workers.items()} for number in numbers
        ]
        return [Round({name: run.get() for name, run in runs.items()}) for runs in started]

    def run(self, case: Case) -> Case:
        try:
            rounds = self._rounds(case.schedule, 0)
            if rounds[0].faults:
                rounds += self._rounds(case.schedule, *range(1, RUNS_OF_A_DIFFERENCE))
        except FellBehindError as error:
            return case._replace(obstacle=str(error))
        return case._replace(rounds=rounds)

    def shrink(self, case: Case) -> Case:
        """A smaller schedule must show one of the case's faults twice in a row."""

        def still_fails(schedule: Schedule) -> bool:
            try:
                return all(self._rounds(schedule, number)[0].faults & case.faults for number in range(2))
            except FellBehindError:
                return False

        return Case(case.name, shrink(case.schedule, still_fails))


def judge_all(
    schedules: Mapping[str, Schedule], names: Sequence[str], jobs: int, *, shrinks: bool, logs: Path | None
) -> bool:
    """Print a report on each schedule, and the totals. Returns whether all were judged, and none differs."""
    totals = dict.fromkeys((PASSES, DIFFERED_ONCE, DIFFERS, NOT_JUDGED), 0)
    late_attempts = 0
    differing = []
    with servers.started(names, jobs) as workers, ThreadPool(2 * jobs) as threads:
        judge = Judge(workers)
        for case in threads.imap_unordered(judge.run, starmap(Case, schedules.items())):
            print(case.describe(), flush=True)
            totals[case.result] += 1
            late_attempts += sum(run.late_attempts for each in case.rounds for run in each.runs.values())
            if case.faults:
                differing.append(case)
            if logs is not None:
                case.keep_logs(logs)
        summary = ", ".join(f"{result.lower()}: {count}" for result, count in totals.items())
        print(f"{summary}; runs that fell behind and were repeated: {late_attempts}", flush=True)
        for case in threads.imap_unordered(judge.shrink, differing if shrinks else ()):
            print(f"{case.name} shrinks to: --replay '{case.schedule}'", flush=True)
    return not (totals[DIFFERS] or totals[NOT_JUDGED])
