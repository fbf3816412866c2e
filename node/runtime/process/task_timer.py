"""Times the work between turns, such as a slice of a snapshot. It delays clients just as a turn does."""

from __future__ import annotations

from time import perf_counter_ns

import trio

from shoal.node.server.monitoring.statistics import Statistics


class TaskTimer(trio.abc.Instrument):
    """Counts each step of a task as a turn. The reactor's task also waits, so it times its own turns."""

    def __init__(self, statistics: Statistics, reactor: trio.lowlevel.Task) -> None:
        self._statistics = statistics
        self._reactor = reactor
        self._began_ns = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._began_ns = perf_counter_ns()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if task is not self._reactor:
            elapsed_ns = perf_counter_ns() - self._began_ns
            self._statistics.time_turns(elapsed_ns, elapsed_ns)
