"""Runs a node's periodic work in virtual time, as `PeriodicRunner` does in the event loop."""

from __future__ import annotations

from functools import partial

from shoal.node.runtime.periodic import CHECKPOINT, Periodic
from tests.sim.nodes.tasks import Later, milliseconds


class PeriodicTimer:
    """Advances one `Periodic`. Most events of a simulation are its steps, so it does without a task."""

    def __init__(self, periodic: Periodic, later: Later) -> None:
        self._periodic = periodic
        self._later = later
        self._sleep_id = 0
        """The scheduler cannot cancel a timer, so those of earlier sleeps are ignored."""
        self._is_wakeable = False
        periodic.on_wake = self._wake

    def step(self) -> None:
        """Run the next step, and schedule the one after it."""
        seconds = next(self._periodic.steps)
        if seconds == CHECKPOINT:
            self._later(1, self.step)
            return
        self._is_wakeable = not self._periodic.is_woken
        delay_ms = milliseconds(seconds) if self._is_wakeable else 1
        self._later(delay_ms, partial(self._end_sleep, self._sleep_id))

    def _wake(self) -> None:
        if self._is_wakeable:
            self._is_wakeable = False
            self._later(0, partial(self._end_sleep, self._sleep_id))

    def _end_sleep(self, sleep_id: int) -> None:
        if sleep_id == self._sleep_id:
            self._sleep_id += 1
            self._is_wakeable = False
            self._periodic.is_woken = False
            self.step()
