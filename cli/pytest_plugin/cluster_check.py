"""`--shoal-check-cluster`: lists the commands of a standalone server that a cluster would refuse."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest

from shoal.cli.embedded.faults import on_all_nodes
from shoal.cli.embedded.rules import Rule
from shoal.cli.exploring.cluster_check import ClusterReport, Refusal, RefusalFinder
from shoal.cli.pytest_plugin.call_sites import Tracer
from shoal.cli.pytest_plugin.sessions import conclude, read_baseline

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter


class ClusterCheck:
    """Checks the commands of each test. The findings travel with its reports, for xdist."""

    def __init__(self, config: pytest.Config) -> None:
        self._report = ClusterReport(read_baseline(config))
        self._finder = RefusalFinder()
        self._cleanup = ExitStack()
        config.add_cleanup(self._cleanup.close)
        self._rule = self._cleanup.enter_context(closing(Rule(None, "record")))
        self._cleanup.enter_context(on_all_nodes(self._rule))
        self._tracer = self._cleanup.enter_context(closing(Tracer(config.rootpath, numbers_calls=False)))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with self._tracer.tracing(item):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        checked, refusals = self._finder.check(self._tracer.locate(self._rule.read()))
        vars(report)["shoal_cluster_check"] = checked, list(map(list, refusals))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        checked, refusals = getattr(report, "shoal_cluster_check", (0, ()))
        self._report.add(checked, map(Refusal._make, refusals), report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        conclude(session, lambda: self._report.conclude(accepts=session.config.getoption("shoal_accept")))

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        terminalreporter.section("Shoal: ready for a cluster?")
        for line in self._report.lines():
            terminalreporter.line(line)
