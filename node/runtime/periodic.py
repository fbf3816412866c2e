"""Periodic work that the event loop runs between its iterations: the cron, and the ticks of the cluster.

A trio task that sleeps needs a cancel scope, an exception and a pass of the scheduler for each wake-up. With
the cold caches of an idle node, that costs as much as the work itself. So this work is written as a generator
instead, which yields where a task would await.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import inf
from time import monotonic

CHECKPOINT = 0.0
"""Yield this to go on as soon as the clients and the tasks that are ready have run."""


class Periodic:
    """An endless generator that yields how many seconds it sleeps."""

    def __init__(self, steps: Iterator[float]) -> None:
        self.steps = steps
        self.is_woken = False
        """Whether its current or next sleep ends at once."""
        self.on_wake: Callable[[], None] = lambda: None
        """Whoever runs the generator sets this."""

    def wake(self) -> None:
        self.is_woken = True
        self.on_wake()


class PeriodicRunner:
    """Runs each `Periodic` when it is due. `on_earlier` is called when `next_at` has been brought forward."""

    def __init__(self, on_earlier: Callable[[], None]) -> None:
        self._on_earlier = on_earlier
        self._due_at: dict[Periodic, float] = {}
        self._is_stopped = False
        self.next_at = inf
        """When `run_due` has work, on the monotonic clock."""

    def start(self, periodic: Periodic) -> None:
        periodic.on_wake = self._run_soon
        self._due_at[periodic] = 0
        self._run_soon()

    def stop(self) -> None:
        """Run nothing from now on, even if one of the generators is the caller."""
        self._is_stopped = True

    def _run_soon(self) -> None:
        self.next_at = 0
        self._on_earlier()

    def is_due(self) -> bool:
        return self.next_at <= monotonic()

    def run_due(self) -> None:
        """Advance each generator that is due by one step."""
        for periodic, due_at in self._due_at.items():
            if not self._is_stopped and (periodic.is_woken or due_at <= monotonic()):
                periodic.is_woken = False
                seconds = next(periodic.steps)
                self._due_at[periodic] = monotonic() + seconds
        self.next_at = inf
        if not self._is_stopped:
            for periodic, due_at in self._due_at.items():
                self.next_at = 0 if periodic.is_woken else min(self.next_at, due_at)
