"""`--shoal-emulate`: lists what the emulated server has refused, even if no test has noticed."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Sequence
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest

from shoal.cli.embedded.faults import on_all_nodes
from shoal.cli.embedded.rules import Rule
from shoal.cli.exploring.emulation_report import REFUSALS, EmulationReport, Refusal, refusals_in
from shoal.cli.pytest_plugin.call_sites import Tracer

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter


class RefusalRecorder:
    """Finds the refusals of each test. They travel with its reports, for xdist."""

    def __init__(self, config: pytest.Config) -> None:
        cleanup = ExitStack()
        config.add_cleanup(cleanup.close)
        self._rule = cleanup.enter_context(closing(Rule(None, REFUSALS)))
        cleanup.enter_context(on_all_nodes(self._rule))
        self._tracer = cleanup.enter_context(closing(Tracer(config.rootpath, numbers_calls=False)))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with self._tracer.tracing(item):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        refusals = refusals_in(self._tracer.locate(self._rule.read()))
        vars(report)["shoal_refusals"] = list(map(list, refusals))
        return report


class RefusalSummary:
    """Collects the refusals in the process that reports."""

    def __init__(self) -> None:
        self._report = EmulationReport()

    def add(self, rows: Iterable[Sequence[str]], test: str) -> None:
        self._report.add(map(Refusal._make, rows), test)

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        terminalreporter.section("Shoal: emulation")
        for line in self._report.lines():
            terminalreporter.line(line)
