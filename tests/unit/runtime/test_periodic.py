"""Periodic work runs when it is due or woken, and never after a stop."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from types import SimpleNamespace

import pytest

from shoal.node.runtime.periodic import CHECKPOINT, Periodic, PeriodicRunner


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr("shoal.node.runtime.periodic.monotonic", lambda: clock.now)
    return clock


def every(seconds: float, work: Callable[[], object]) -> Periodic:
    def run() -> Iterator[float]:
        while True:
            yield seconds
            work()

    return Periodic(run())


def running(*periodics: Periodic) -> PeriodicRunner:
    runner = PeriodicRunner(lambda: None)
    for periodic in periodics:
        runner.start(periodic)
    runner.run_due()
    return runner


def test_each_runs_at_its_own_time(clock):
    runs = []
    runner = running(every(3, lambda: runs.append("slow")), every(2, lambda: runs.append("fast")))
    for due_at in (102, 103, 104):
        assert runner.next_at == due_at
        assert not runner.is_due()
        clock.now = due_at
        runner.run_due()
    assert runs == ["fast", "slow", "fast"]


def test_a_checkpoint_returns_to_the_loop(clock):
    runs = []
    runner = running(every(CHECKPOINT, lambda: runs.append(clock.now)))
    runner.run_due()
    assert len(runs) == 1
    assert runner.is_due()


@pytest.mark.parametrize("order", [1, -1])
def test_one_wakes_another_exactly_once(clock, order):
    runs = []
    sleeper = every(inf, lambda: runs.append(clock.now))
    runner = running(*[sleeper, every(1, sleeper.wake)][::order])
    clock.now = 101
    while runner.is_due():
        runner.run_due()
    assert runs == [101]


def test_nothing_runs_after_one_has_stopped_the_node(clock):
    runner = running(every(1, lambda: runner.stop()), every(1, pytest.fail))
    clock.now = 101
    runner.run_due()
    assert runner.next_at == inf
