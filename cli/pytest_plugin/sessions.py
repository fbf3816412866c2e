"""What exploring and the cluster check do once in a session: read their options, and set the exit status."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import pytest

from shoal.cli.errors import CliError
from shoal.cli.exploring.baseline import Baseline
from shoal.cli.exploring.findings import Result, Verdict
from shoal.cli.exploring.kinds import Kind, parse_kinds
from shoal.cli.exploring.summary import Summary

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter

_NOTHING_EXPLORED = (
    "Nothing was explored. That needs a test that passes repeatedly, and sends a command that a selected "
    "fault can affect to a server of this pytest process. Point the application at one with --shoal-env or "
    "--shoal-port. The server of shoal run needs shoal run --explore."
)


def read_baseline(config: pytest.Config) -> Baseline:
    name = config.getoption("shoal_baseline")
    try:
        return Baseline(None if name is None else config.rootpath / name)
    except CliError as problem:
        raise pytest.UsageError(str(problem)) from None


def read_kinds(config: pytest.Config) -> list[Kind]:
    try:
        return parse_kinds(config.getoption("shoal_faults"))
    except CliError as problem:
        raise pytest.UsageError(f"--shoal-faults: {problem}") from None


def runs_tests(config: pytest.Config) -> bool:
    listings = ("collectonly", "setuponly", "showfixtures", "show_fixtures_per_test", "cacheshow")
    return not any(config.getoption(name, False) for name in listings)


def conclude(session: pytest.Session, passes: Callable[[], bool]) -> None:
    """Let a check fail the session. Under xdist, only the controller has all the results."""
    if hasattr(session.config, "workerinput") or not runs_tests(session.config):
        return
    try:
        if not passes() and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
    except CliError as problem:
        pytest.exit(str(problem), pytest.ExitCode.USAGE_ERROR)


class ExplorationReport:
    """Reports the results of all explored tests."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._kinds = read_kinds(config)
        self._baseline = read_baseline(config)
        self._results: dict[str, Result] = {}
        self._is_interrupted = False

    def add(self, result_json: str) -> None:
        result = Result.from_json(result_json)
        self._results[result.test] = result

    def pytest_keyboard_interrupt(self) -> None:
        self._is_interrupted = True

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        conclude(session, self._passes)

    def _passes(self) -> bool:
        """Accept the findings if asked to, and fail a session that was to explore but has not.

        If all tests were flaky, their outcome is left to the plugin that has repeated them.
        """
        results = list(self._results.values())
        summary = Summary(results)
        if self._config.getoption("shoal_accept"):
            self._baseline.accept(summary.identities)
        if {result.verdict for result in results} == {Verdict.FLAKY}:
            return True
        return not (summary.is_empty and self._config.getoption("shoal_explore"))

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        if not runs_tests(self._config):
            return
        summary = Summary(list(self._results.values()))
        terminalreporter.section("Shoal: fault exploration")
        for line in summary.lines(self._kinds, "--shoal-", is_verbose=self._config.getoption("verbose") > 0):
            terminalreporter.line(line)
        terminalreporter.line(summary.totals())
        if self._is_interrupted:
            terminalreporter.line("The session was interrupted, so these results are partial.", red=True)
        elif summary.is_empty:
            terminalreporter.line(_NOTHING_EXPLORED, red=True)
        if summary.findings and self._config.getoption("shoal_accept"):
            terminalreporter.line(f"The new findings were added to {self._baseline.path}.")
