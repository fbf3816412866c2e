"""`--shoal-explore`, its marker and `--shoal-repeat`: which tests run again, and what is reported."""

from __future__ import annotations

from collections import Counter
from textwrap import indent
from typing import TYPE_CHECKING

import pytest

from shoal.cli.pytest_plugin.commands import show
from shoal.cli.pytest_plugin.exploration import (
    CUT_SHORT,
    RAISES,
    SAFE,
    UNSTEADY,
    WRONG,
    Exploration,
    writes_to_lose,
)
from shoal.cli.pytest_plugin.runs import Run, Runner

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter

MAX_REPLIES = 20
NO_WRITES = "no writes to Shoal"
_VERDICTS = (WRONG, UNSTEADY, CUT_SHORT, RAISES, SAFE, NO_WRITES)
"""A test counts under the first that applies."""


class Explorer:
    def __init__(self, config: pytest.Config) -> None:
        self._config, self._runner = config, Runner()
        config.pluginmanager.register(self._runner)
        self._repeated, self._lose = "", 0
        if (run_id := config.getoption("shoal_repeat")) is not None:
            self._repeated, _, number = run_id.rpartition("@")
            if not (self._repeated and number.isdecimal() and int(number)):
                raise pytest.UsageError(f"--shoal-repeat takes TEST@NUMBER from a report, not {run_id!r}")
            self._lose = int(number)

    def select(self, items: list[pytest.Item]) -> None:
        if self._repeated:
            others = [item for item in items if item.nodeid != self._repeated]
            if len(others) == len(items):
                raise pytest.UsageError(f"--shoal-repeat: the test {self._repeated} was not collected")
            self._config.hook.pytest_deselected(items=others)
            items[:] = [item for item in items if item.nodeid == self._repeated]
        for item in items:
            self._limit(item)  # a wrong marker must not stop the session halfway

    def _limit(self, item: pytest.Item) -> int:
        if (marker := item.get_closest_marker("shoal_explore")) is None:
            return MAX_REPLIES if self._config.getoption("shoal_explore") else 0
        limit = marker.kwargs.get("max_replies", MAX_REPLIES)
        if marker.args or marker.kwargs.keys() - {"max_replies"} or not isinstance(limit, int) or limit < 0:
            raise pytest.UsageError(f"{item.nodeid}: pytest.mark.shoal_explore takes only max_replies=NUMBER")
        return limit

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
        is_wanted = (self._lose or self._limit(item)) and not self._config.getoption("setuponly", False)
        if not (is_wanted and isinstance(item, pytest.Function)):
            return None
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        run = Run(self._lose)
        if self._runner.first(item, run, nextitem, _is_worth_exploring):
            self._explore(item, run, nextitem)
        elif self._lose and (call := run.reports[1]).when == "call":
            if run.lost is not None:
                call.sections.append(("Shoal: lost reply", show(run.lost)))
            elif call.passed:
                call.outcome, call.longrepr = "failed", f"No reply was lost: there was no write {self._lose}."
        elif not self._lose and _has_passed(run):
            vars(run.reports[1])["shoal_explore"] = 0, {NO_WRITES: []}
        for report in run.reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def _explore(self, item: pytest.Function, first: Run, nextitem: pytest.Item | None) -> None:
        """Change the reports of the first run. The findings travel with them, for xdist."""
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        if cancel_timer := getattr(item.ihook, "pytest_timeout_cancel_timer", None):
            cancel_timer(item=item)  # that of pytest-timeout is meant for one run

        def rerun(run: Run) -> Run:
            if terminal is not None and run.lose and not run.finds_call_site:
                terminal.write("+", flush=True)
            return self._runner.again(item, run, item.parent)

        _, call, teardown = first.reports
        exploration = Exploration(item.nodeid, first)
        if exploration.check_control(first):  # its teardown may have failed
            exploration.explore(rerun, self._limit(item))
        # The last run has no fault, so that later tests find what they usually do.
        last = self._runner.again(item, Run(), nextitem)
        exploration.check_control(last)
        if teardown.passed and last.reports[-1].failed:  # only this one has ended the wider fixtures
            first.reports[-1] = last.reports[-1]
        vars(call)["shoal_explore"] = exploration.lost_replies, exploration.findings
        if WRONG in exploration.findings:
            call.outcome, call.longrepr = "failed", "\n\n".join(exploration.findings[WRONG])


def _has_passed(run: Run) -> bool:
    return run.error is None and all(each.passed and not hasattr(each, "wasxfail") for each in run.reports)


def _is_worth_exploring(run: Run) -> bool:
    return _has_passed(run) and not run.lose and bool(writes_to_lose(run))


def summarize(terminal: TerminalReporter, reports: list[pytest.TestReport]) -> None:
    """The wrong results are among the failures. This lists the rest."""
    terminal.section("Shoal: lost replies")
    if not reports:
        terminal.line("Nothing was explored: no test has passed.", yellow=True)
        return
    results = [(report.nodeid, report.shoal_explore[0], report.shoal_explore[1]) for report in reports]
    for verdict in (RAISES, CUT_SHORT, UNSTEADY):
        for nodeid, _, findings in results:
            if verdict in findings:
                terminal.line(f"{nodeid}: {verdict}", yellow=True)
                terminal.line(indent("\n".join(findings[verdict]), "  "))
    tests = Counter(min(findings, key=_VERDICTS.index, default=SAFE) for _, _, findings in results)
    counts = ", ".join(f"{verdict}: {tests[verdict]}" for verdict in _VERDICTS if tests[verdict])
    terminal.line(f"Replies lost: {sum(lost for _, lost, _ in results)}. Tests: {len(results)} ({counts}).")
