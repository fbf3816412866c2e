"""`--shoal-emulate`: lists what the emulated server has refused, even if no test has noticed."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from io import FileIO
from json import dumps  # by name, because a test may mock those in `json`
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from shoal.cli.embedded.rules import Recording
from shoal.cli.exploring.emulation_report import REFUSALS, EmulationReport, Refusal, refusals_in
from shoal.cli.exploring.runs import Step
from shoal.cli.local.current_run import CALL_SITES_FILE, REFUSALS_LINK
from shoal.cli.pytest_plugin.cluster_clients import report_unknown_commands
from shoal.cli.pytest_plugin.tracing import TracingPlugin, record_on_all_nodes

if TYPE_CHECKING:
    from _pytest.terminal import TerminalReporter


class RefusalRecorder(TracingPlugin):
    """Finds the refusals of the fixtures' nodes in each test."""

    def __init__(self, config: pytest.Config) -> None:
        super().__init__(config, record_on_all_nodes(config, REFUSALS))
        report_unknown_commands(config)

    def inspect(self, report: pytest.TestReport, steps: list[Step]) -> None:
        vars(report)["shoal_refusals"] = list(map(list, refusals_in(steps, report.nodeid)))


class CallSiteWriter(TracingPlugin):
    """Tells the surrounding `shoal run` where the commands that its nodes have refused were sent.

    Each worker of xdist reads all refusals, and can locate only its own.
    """

    def __init__(self, config: pytest.Config, run_folder: Path) -> None:
        recording = Recording(FileIO(run_folder / REFUSALS_LINK))
        config.add_cleanup(recording.close)
        recording.read()  # those of earlier programs
        super().__init__(config, recording)
        self._file = FileIO(run_folder / CALL_SITES_FILE, "a")
        config.add_cleanup(self._file.close)
        report_unknown_commands(config)

    def inspect(self, report: pytest.TestReport, steps: list[Step]) -> None:
        located = [step for step in steps if step.site]
        if located:
            commands = [step.command.words for step in located]
            self._file.write(dumps([refusals_in(located, report.nodeid), commands]).encode() + b"\n")


class RefusalSummary:
    """Collects the refusals in the process that reports."""

    def __init__(self) -> None:
        self._report = EmulationReport()

    def add(self, rows: Iterable[Sequence[str]]) -> None:
        self._report.add(map(Refusal._make, rows))

    def pytest_terminal_summary(self, terminalreporter: TerminalReporter) -> None:
        terminalreporter.section("Shoal: emulation")
        for line in self._report.lines():
            terminalreporter.line(line)
