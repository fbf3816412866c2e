"""The hooks shared by the checks that read each test's recorded commands together with their call sites."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Generator
from contextlib import ExitStack, closing

import pytest

from shoal.cli.embedded.faults import on_all_nodes
from shoal.cli.embedded.rules import Recording, Rule
from shoal.cli.exploring.runs import Step
from shoal.cli.pytest_plugin.call_sites import Tracer


def record_on_all_nodes(config: pytest.Config, kind: str) -> Recording:
    """Make all embedded nodes record commands until the session ends."""
    cleanup = ExitStack()
    config.add_cleanup(cleanup.close)
    rule = cleanup.enter_context(closing(Rule(None, kind)))
    cleanup.enter_context(on_all_nodes(rule))
    return rule


class TracingPlugin(ABC):
    """Traces each test, and passes the commands of its setup, call and teardown to `inspect`."""

    def __init__(self, config: pytest.Config, recording: Recording) -> None:
        self._recording = recording
        self._tracer = Tracer(config.rootpath, numbers_calls=False)
        config.add_cleanup(self._tracer.close)

    @abstractmethod
    def inspect(self, report: pytest.TestReport, steps: list[Step]) -> None:
        """Handle the commands of one phase. What is stored in the report travels with it, for xdist."""

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        with self._tracer.tracing(item):
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self.inspect(report, self._tracer.locate(self._recording.read()))
        return report
