"""Runs schedules on several servers side by side, and reports where the first server does worse."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from multiprocessing.pool import ThreadPool
from pathlib import Path

from tests.bench.schedules import servers
from tests.bench.schedules.node import FellBehindError
from tests.bench.schedules.schedule import Schedule
from tests.bench.schedules.servers import Played, Submit
from tests.bench.schedules.shrinker import shrink
from tests.bench.schedules.verdict import RUNS_OF_A_DIFFERENCE, Fault, Verdict, compare, repeated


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
        if self.faults:
            lines += [f"  {name} at {note}" for name, run in self.runs.items() for note in run.outcome.notes]
        return lines


@dataclass
class Judge:
    servers: dict[str, Submit]
    shrinks: bool
    logs: Path | None

    def _rounds(self, schedule: Schedule, *numbers: int) -> list[Round]:
        started = [
            {name: submit(schedule, number) for name, submit in self.servers.items()} for number in numbers
        ]
        return [Round({name: run.get() for name, run in runs.items()}) for runs in started]

    def _shows_twice(self, schedule: Schedule, faults: set[Fault]) -> bool:
        try:
            return all(self._rounds(schedule, number)[0].faults & faults for number in range(2))
        except FellBehindError:
            return False

    def try_case(self, name: str, schedule: Schedule) -> tuple[Counter[str], str]:
        """Return the case's share of the totals, and its report."""
        try:
            rounds = self._rounds(schedule, 0)
            if rounds[0].faults:
                rounds += self._rounds(schedule, *range(1, RUNS_OF_A_DIFFERENCE))
        except FellBehindError as error:
            return Counter(["not judged"]), f"{name}: NOT JUDGED, because every run fell behind: {error}"
        faults = repeated(each.faults for each in rounds)
        result = "differs" if faults else "differed once" if rounds[0].faults else "passes"
        counts = Counter([result])
        counts["late runs repeated"] = sum(run.late_attempts for each in rounds for run in each.runs.values())
        lines = [line for each in rounds for line in each.describe()]
        self._keep_logs(name, rounds)
        if len(lines) == 1:
            return counts, f"{name} {result}: {lines[0]}"
        lines.insert(0, f"--replay '{schedule}'")
        if faults and self.shrinks:
            smallest = shrink(schedule, lambda smaller: self._shows_twice(smaller, faults))
            lines.append(f"shrunk: --replay '{smallest}'")
        return counts, "\n  ".join([f"{name} {result.upper() if faults else result}:", *lines])

    def _keep_logs(self, name: str, rounds: Sequence[Round]) -> None:
        if self.logs is None:
            return
        self.logs.mkdir(parents=True, exist_ok=True)
        for number, each in enumerate(rounds, 1):
            for server, run in each.runs.items():
                path = self.logs / f"{name.replace(' ', '-')}-run-{number}-{server}.log"
                path.write_text("\n".join(run.log) + "\n")


def judge_all(
    cases: Mapping[str, Schedule], names: Sequence[str], jobs: int, *, shrinks: bool, logs: Path | None
) -> bool:
    """Print a report on each case, and the totals. Returns whether all were judged, and none differs."""
    totals = Counter(dict.fromkeys(("passes", "differed once", "differs", "not judged"), 0))
    with servers.started(names, jobs) as workers, ThreadPool(2 * jobs) as threads:
        judge = Judge(workers, shrinks, logs)
        for counts, report in threads.imap_unordered(lambda case: judge.try_case(*case), cases.items()):
            totals.update(counts)
            print(report, flush=True)
    print(", ".join(f"{name}: {count}" for name, count in totals.items()))
    return not (totals["differs"] or totals["not judged"])
