"""`python -m tests.bench.watched FILE …`: a shoal-server that logs its long turns to FILE.

Each reactor turn, and each step of another task, gets a line if it takes more than a millisecond. The line
has the monotonic start time, the duration and the CPU time, in seconds. The reactor is timed by turns,
because one step of its task runs up to sixteen.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable
from typing import Any

import trio

from shoal.node.runtime import main
from shoal.node.runtime.network.reactor import Reactor

THRESHOLD_SECONDS = 0.001


class LongStepLogger(trio.abc.Instrument):
    def __init__(self, path: str) -> None:
        self._file = open(path, "w", buffering=1, encoding="ascii")  # noqa: SIM115 (open until exit)
        self._began = self._began_cpu = 0.0

    def begin(self) -> None:
        self._began, self._began_cpu = time.monotonic(), time.thread_time()

    def end(self) -> None:
        took = time.monotonic() - self._began
        if took > THRESHOLD_SECONDS:
            self._file.write(f"{self._began} {took} {time.thread_time() - self._began_cpu}\n")

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.begin()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:
        if not task.name.endswith("Reactor.run"):
            self.end()


def run_watched() -> None:
    """Run a server with the arguments after FILE."""
    run, turn, steps = trio.run, Reactor.turn, LongStepLogger(sys.argv.pop(1))

    def watched_turn(reactor: Reactor, ready: Iterable[tuple[int, int]]) -> None:
        steps.begin()
        turn(reactor, ready)
        steps.end()

    def watched_run(*arguments: Any, **options: Any) -> Any:
        return run(*arguments, **options, instruments=[steps])

    Reactor.turn, trio.run = watched_turn, watched_run  # type: ignore[method-assign]
    main.main()


if __name__ == "__main__":
    run_watched()
