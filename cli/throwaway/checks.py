"""`shoal run --explore` and `--check-cluster`. The whole command counts as one test of `cli/exploring`."""

from __future__ import annotations

import re
import sys
import time
from argparse import Namespace
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from shoal.cli.embedded.rules import ReceivedCommand
from shoal.cli.errors import CliError
from shoal.cli.exploring.baseline import Baseline
from shoal.cli.exploring.cluster_check import ClusterReport, RefusalFinder
from shoal.cli.exploring.commands import show
from shoal.cli.exploring.exploration import Exploration
from shoal.cli.exploring.history import History
from shoal.cli.exploring.kinds import parse_injection, parse_kinds
from shoal.cli.exploring.runs import Cause, Failure, Injection, Observation, Run, Step, hang_timeout
from shoal.cli.exploring.summary import Summary
from shoal.cli.throwaway.runner import Command

_ERROR_LINE = re.compile(r"(Error|Exception|panic|FAIL)\b.*:")
_MAX_LINE_LENGTH = 200


class Checks:
    """Runs a command with the checks that its options ask for. The reports go to standard error."""

    def __init__(self, options: Namespace) -> None:
        """Raises CliError for wrong options, before anything starts."""
        self._options = options
        self._explores = options.explore or options.faults is not None or options.max_faults is not None
        self._kinds = parse_kinds(options.faults)
        self._baseline = Baseline(options.baseline and Path(options.baseline))
        self._injection = parse_injection(options.inject or "")
        if options.inject is not None and self._injection is None:
            raise CliError(f"--inject takes NUMBER or KIND:NUMBER from a report, not {options.inject!r}")
        if options.accept and not options.baseline:
            raise CliError("--accept needs --baseline FILE")
        if (options.hang_timeout or options.budget) and not (self._explores or self._injection):
            raise CliError("--hang-timeout and --budget need --explore")
        if not (self._explores or options.check_cluster or self._injection):
            raise CliError("--baseline needs --explore or --check-cluster")

    def run(self, command: Command) -> int:
        """Return the command's status if that fails, and otherwise 1 if a check fails."""
        command.request("start_observing", injection=self._injection)
        started = time.monotonic()
        status = command.run()
        seconds = time.monotonic() - started
        if command.was_interrupted:
            return status or 1
        first = _stop_observing(command)
        if self._injection is not None:
            if first.hit is None:
                raise CliError(f"the fault {self._injection} never fired")
            _print([f"Injected {self._injection.kind} at {show(first.hit.command)}"])
            return status
        passes = not self._options.check_cluster or self._check_cluster(first)
        if self._explores and status:
            _print(["Nothing was explored, because the command fails without a fault."])
        elif self._explores:
            timeout = self._options.hang_timeout or hang_timeout(seconds)
            passes &= self._explore(_RepeatableCommand(command, timeout), first)
        return status or int(not passes)

    def _check_cluster(self, run: Run) -> bool:
        """Report the run's commands that a cluster would refuse. Return whether the check passes."""
        report = ClusterReport(self._baseline)
        report.add(*RefusalFinder().check(map(Step, run.observation.commands)))
        _print(report.lines())
        return report.conclude(accepts=self._options.accept)

    def _explore(self, subject: _RepeatableCommand, first: Run) -> bool:
        """Rerun the command once for each fault, and report. Return whether no new bug remains."""
        history = History(self._baseline, self._options.budget)
        with history.spending():
            second = subject.run(None) if first.steps else first
            exploration = Exploration(subject, first, second, history)
            try:
                exploration.explore(self._kinds, self._options.max_faults)
            except SystemExit:  # from a signal
                exploration.note_interruption()
                with suppress(OSError):  # the terminal may be gone
                    self._report(Summary([exploration.result]))
                raise
        summary = Summary([exploration.result])
        self._report(summary)
        if summary.is_empty:
            _print(
                ["Nothing was explored. The command must pass repeatedly, and use the server in $REDIS_URL."]
            )
            return False
        if self._options.accept:
            self._baseline.accept(summary.identities)
            _print([f"Findings added to {self._baseline.path}: {len(summary.findings)}."])
            return True
        return not summary.findings

    def _report(self, summary: Summary) -> None:
        _print(["", *(f"{finding.report}\n" for finding in summary.findings)])
        _print(summary.lines(self._kinds, "--", is_verbose=False))


class _RepeatableCommand:
    """The command, as the `Subject` of an exploration."""

    name = "The command"

    def __init__(self, command: Command, timeout: float) -> None:
        self._command = command
        self._timeout = timeout

    def repeat_option(self, injection: Injection) -> str:
        return f"--inject {injection}"

    def limit_option(self, limit: int) -> str:
        return f"--max-faults {limit}"

    def show_progress(self, text: str) -> None:
        print(f"\n{text} ", end="", file=sys.stderr, flush=True)

    def run(self, injection: Injection | None) -> Run:
        """Rerun the command with one fault or none, and return what it sent and how it ended."""
        if injection is not None:
            print("+", end="", file=sys.stderr, flush=True)
        self._command.request("start_observing", injection=injection)
        status, output = self._command.rerun(self._timeout)
        run = _stop_observing(self._command)
        if status is None:
            run.failure = Failure(Cause.HANG, f"the command did not end within {self._timeout:.0f} seconds")
        elif status:
            error = next(filter(_ERROR_LINE.search, output.splitlines()), "").strip()[:_MAX_LINE_LENGTH]
            run.failure = Failure(
                Cause.EXIT_STATUS, f"exit status {status}" + (f": {error}" if error else "")
            )
        return run


def _stop_observing(command: Command) -> Run:
    """Fetch what the nodes have seen. The command has exited, so its open connections say nothing."""
    rows, has_ttl = command.request("stop_observing")
    commands = [
        each._replace(queued=list(map(ReceivedCommand._make, each.queued)))
        for each in map(ReceivedCommand._make, rows)
    ]
    return Run([Step(each) for each in commands if not each.is_in_script], Observation(commands, has_ttl))


def _print(lines: Iterable[str]) -> None:
    for line in lines:
        print(line, file=sys.stderr)
