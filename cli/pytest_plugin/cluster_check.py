"""`--shoal-check-cluster`: lists the commands of a standalone server that a cluster would refuse."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from shoal.cli.exploring.cluster_check import ClusterReport, Refusal, RefusalFinder
from shoal.cli.exploring.runs import Step
from shoal.cli.pytest_plugin.sessions import conclude, read_baseline
from shoal.cli.pytest_plugin.tracing import TracingPlugin, record_on_all_nodes

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter


class ClusterCheck(TracingPlugin):
    """Checks the commands of each test. The findings travel with its reports, for xdist."""

    def __init__(self, config: pytest.Config) -> None:
        self._report = ClusterReport(read_baseline(config))
        self._finder = RefusalFinder()
        super().__init__(config, record_on_all_nodes(config, "record"))

    def inspect(self, report: pytest.TestReport, steps: list[Step]) -> None:
        checked, refusals = self._finder.check(steps)
        vars(report)["shoal_cluster_check"] = checked, list(map(list, refusals))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        checked, refusals = getattr(report, "shoal_cluster_check", (0, ()))
        self._report.add(checked, map(Refusal._make, refusals), report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        conclude(session, lambda: self._report.conclude(accepts=session.config.getoption("shoal_accept")))

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        terminalreporter.section("Shoal: ready for a cluster?")
        for line in self._report.lines():
            terminalreporter.line(line)
