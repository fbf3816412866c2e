"""Runs one test several times, each time with new fixtures and the same keys."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from typing import Any, Literal

import pytest
from _pytest.runner import call_and_report  # the plugins that repeat tests have long relied on it

from shoal.cli.embedded.faults import everywhere
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.rules import Received, Rule
from shoal.cli.pytest_plugin.call_site import finding_call_site
from shoal.cli.pytest_plugin.rerun_threads import RerunThreads, blocked_clients
from shoal.cli.pytest_plugin.saved_keys import SavedKeys

PATIENCE_SECONDS, PATIENCE_FACTOR = 10.0, 10
"""A rerun hangs if it takes that many seconds, plus that many times as long as the first run."""
_HANG_SIGNAL = "SIGURG"
"""Applications and pytest-timeout use SIGALRM. This one is ignored by default, so it may come late."""


class Hang(pytest.fail.Exception):  # type: ignore[name-defined,misc]
    """An application's `except Exception` does not catch it."""


@dataclass
class Run:
    lose: int = 0
    """The number of the write that is to lose its reply, from 1."""
    finds_call_site: bool = False
    writes: list[Received] = field(default_factory=list)
    lost: Received | None = None
    call_site: list[str] = field(default_factory=list)
    error: BaseException | None = None
    raised: BaseException | None = None
    """The connection's error, if it has ended the test or one of its threads."""
    reports: list[pytest.TestReport] = field(default_factory=list)

    def note_raised(self, error: BaseException) -> bool:
        """Returns whether it is the connection's error."""
        if _is_connection_error(error):
            self.raised = error
        return self.raised is error


class Runner:
    """A plugin, because it must act between the fixtures, and see the reports of subtests."""

    def __init__(self) -> None:
        self._run: Run | None = None
        self._is_rerun = self._has_keys = False
        self._keys: SavedKeys | None = None
        self._function: object = None
        self._patience = 0.0
        self._blocked_at_start: set[tuple[NodeProcess, str]] = set()

    def first(
        self, item: pytest.Function, run: Run, nextitem: pytest.Item | None, repeats: Callable[[Run], bool]
    ) -> bool:
        """Run the test as usual, but log nothing. Returns what `repeats` has said before the teardown."""
        self._keys, self._function, self._is_rerun = None, item.obj, False
        with self._running(item, run):
            self._set_up_and_call(item, run)
            will_repeat = repeats(run)
            self._phase(item, run, "teardown", nextitem=item.parent if will_repeat else nextitem)
        self._patience = PATIENCE_SECONDS + PATIENCE_FACTOR * sum(each.duration for each in run.reports)
        return will_repeat

    def again(self, item: pytest.Function, run: Run, nextitem: object) -> Run:
        """With the test's parent as `nextitem`, the fixtures of wider scopes stay."""
        self._is_rerun = True
        # Async plugins wrap the function in each run. A method needs a new instance, which None asks for.
        item.obj = None if item.cls else self._function
        vars(item).pop("_instance", None)
        with self._running(item, run), _time_limit(self._patience), pytest.MonkeyPatch.context() as patch:
            patch.setattr(item.config.option, "tbstyle", "native", raising=False)  # the others parse source
            threads = RerunThreads(patch, run.note_raised)
            self._set_up_and_call(item, run)
            self._phase(item, run, "teardown", nextitem=nextitem)
            if run.error is not None:
                threads.abandon(spared=self._blocked_at_start)
        return run

    @contextmanager
    def _running(self, item: pytest.Function, run: Run) -> Iterator[None]:
        self._run, self._has_keys = run, False
        try:
            yield
        finally:
            self._run = None
            item._initrequest()  # forgets the values of its fixtures

    def _set_up_and_call(self, item: pytest.Function, run: Run) -> None:
        if self._phase(item, run, "setup").passed and run.error is None:
            self._prepare_keys()
            with _watching(run, item.config):
                self._phase(item, run, "call")

    def _phase(
        self, item: pytest.Item, run: Run, when: Literal["setup", "call", "teardown"], **arguments: object
    ) -> pytest.TestReport:
        if self._is_rerun:  # it must not open the debugger
            hook = getattr(item.ihook, f"pytest_runtest_{when}")
            stops = (pytest.exit.Exception, KeyboardInterrupt)
            call = pytest.CallInfo.from_call(lambda: hook(item=item, **arguments), when, stops)
            run.reports.append(item.ihook.pytest_runtest_makereport(item=item, call=call))
        else:
            run.reports.append(call_and_report(item, when, log=False, **arguments))
        return run.reports[-1]

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, request: pytest.FixtureRequest) -> Generator[None, object, object]:
        """The fixtures of wider scopes come first, and only once. So their keys belong to the start."""
        if self._run is not None and request.scope == "function":
            self._prepare_keys()
        return (yield)

    def _prepare_keys(self) -> None:
        if self._keys is None:
            self._keys, self._blocked_at_start = SavedKeys(), blocked_clients()
        elif not self._has_keys:
            self._keys.restore()
        self._has_keys = True

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, call: pytest.CallInfo[Any]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if (run := self._run) is not None and report.failed:
            if run.error is None:
                run.error = call.excinfo.value if call.excinfo else AssertionError(report.longreprtext)
                run.note_raised(run.error)
            if self._is_rerun and call.when == "call":  # a subtest logs its own report
                report.outcome = "passed"
        return report


def _is_connection_error(error: BaseException) -> bool:
    """Whether this is a client's error for a broken connection, or the application's own wrapper for one."""
    chain: list[BaseException] = []
    link: BaseException | None = error
    while link is not None and link not in chain:
        if isinstance(link, AssertionError | pytest.fail.Exception):
            return False
        if isinstance(link, BaseExceptionGroup):
            return all(map(_is_connection_error, link.exceptions))
        if any(kind.__name__.endswith("ConnectionError") for kind in type(link).__mro__):
            return True
        chain.append(link)
        link = link.__cause__ or link.__context__
    return False


@contextmanager
def _watching(run: Run, config: pytest.Config) -> Iterator[None]:
    """Record the writes, and lose the chosen reply."""
    with closing(Rule(None, "record")) as record, ExitStack() as stack:
        rules = [record]
        if run.lose:
            fault = Rule(None, "lost-reply", exposed_to="lost-reply", skip=run.lose - 1, count=1)
            rules.append(stack.enter_context(closing(fault)))
        stack.enter_context(everywhere(*rules))
        if run.finds_call_site:
            has_fired = lambda: fault.matches >= run.lose  # noqa: E731
            stack.enter_context(finding_call_site(has_fired, config.rootpath, run.call_site))
        yield
        stack.close()
        # The test's own faults come first, and hide their commands from this one.
        run.writes = [
            each
            for each in record.read()
            if "lost-reply" in each.exposed_to and each.fault in ("", rules[-1].path)
        ]
        run.lost = next((each for each in run.writes if each.fault), None)


@contextmanager
def _time_limit(seconds: float) -> Iterator[None]:
    """Interrupt a test that waits for ever, as for a job that is lost. Only the main thread gets signals."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    has_ended, number = threading.Event(), signal.Signals[_HANG_SIGNAL]

    def interrupt(*_: object) -> None:
        raise Hang(f"the test did not end within {seconds:.0f} seconds")

    def watch() -> None:
        while not has_ended.wait(seconds):  # its teardown may hang too
            os.kill(os.getpid(), number)

    usual = signal.signal(number, interrupt)
    threading.Thread(target=watch, name="shoal-explore", daemon=True).start()
    try:
        yield
    finally:
        signal.signal(number, usual or signal.SIG_DFL)
        has_ended.set()
