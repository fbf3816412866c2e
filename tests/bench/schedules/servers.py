"""The servers on which a schedule can run, each with a pool of workers that run one cluster at a time."""

from __future__ import annotations

import multiprocessing
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from multiprocessing.pool import AsyncResult
from pathlib import Path
from typing import NamedTuple

from tests.bench.schedules.node import FellBehindError
from tests.bench.schedules.outcome import Outcome
from tests.bench.schedules.processes import processes
from tests.bench.schedules.run import Run
from tests.bench.schedules.schedule import Schedule
from tests.bench.servers import PROGRAMS
from tests.processes.launcher import SHOAL, forking_release
from tests.processes.releases import RELEASES, installed
from tests.sim.twins.trial import simulate

SIMULATED = ("sim", "twin")
"""The simulator's nodes, as they are and with Redis's rules."""
NAMES = (*PROGRAMS, *RELEASES, *SIMULATED)
PAUSES_SECONDS = (0, 2, 5, 10, 20)
"""Before each attempt at a run. A worker that pauses relieves the machine that made its run fall behind."""


class Played(NamedTuple):
    outcome: Outcome
    log: list[str]
    late_attempts: int = 0


Play = Callable[[Schedule, int], Played]
"""Runs a schedule, given the number of the run. Raises FellBehindError."""
Submit = Callable[[Schedule, int], AsyncResult]
"""Has a worker call a `Play`."""


def _play_on_processes(command: tuple[str, ...], schedule: Schedule, number: int) -> Played:
    """Repeat the run until it keeps its times."""
    reasons = []
    for pause in PAUSES_SECONDS:
        time.sleep(pause)
        with processes(command) as testbed:
            try:
                return Played(Run(schedule, testbed).play(), testbed.lines, len(reasons))
            except FellBehindError as error:
                reasons.append(str(error))
    raise FellBehindError("; ".join(reasons))


def _play_in_simulator(schedule: Schedule, number: int, *, is_twin: bool) -> Played:
    log: list[str] = []
    return Played(simulate(schedule, number, log, is_twin=is_twin), log)


def _prepare(name: str, stack: ExitStack) -> Play:
    """Shoal's nodes are forked after their imports, so that they start almost as fast as Redis."""
    if name in SIMULATED:
        return partial(_play_in_simulator, is_twin=name == "twin")
    if name in RELEASES:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        return partial(_play_on_processes, stack.enter_context(installed(name, home)))
    command = PROGRAMS[name].command
    if command == SHOAL:
        command = ("env", *SHOAL)
    if command[-len(SHOAL) :] == SHOAL:
        stack.enter_context(forking_release(command))
    return partial(_play_on_processes, command)


def _prepare_worker() -> None:
    """Leave an interrupt to the parent, which terminates the pool."""
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _work(play: Play, schedule: Schedule, number: int) -> Played:
    """A worker that is terminated ends its nodes first. An idle one could sleep through a handler."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        return play(schedule, number)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)


@contextmanager
def started(names: Sequence[str], jobs: int) -> Iterator[dict[str, Submit]]:
    """Each server has its own workers. In a common pool, the costliest server would soon occupy them all."""

    def workers_for(play: Play) -> Submit:
        forking = multiprocessing.get_context("fork")  # the workers inherit the preloaded servers
        pool = stack.enter_context(forking.Pool(jobs, _prepare_worker))
        return lambda schedule, number: pool.apply_async(_work, (play, schedule, number))

    with ExitStack() as stack:
        plays = {name: _prepare(name, stack) for name in names}
        yield {name: workers_for(play) for name, play in plays.items()}
