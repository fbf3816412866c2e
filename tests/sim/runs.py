"""Runs one seed, and describes the result."""

from __future__ import annotations

import gc
import re
import signal
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace

from shoal.node import builtin_commands
from shoal.node.server.state.context import NodeStopped
from tests.sim.checkers import Violation
from tests.sim.options import DEFAULT_SECONDS, EXTRA_SHARE, Options, draw_options, with_story
from tests.sim.planted_bugs import BUGS, MAX_SEEDS, planted
from tests.sim.world import World

CPU_LIMIT_SECONDS = 30
"""A run takes about a second. The limit turns an endless loop into a failure with a replay line."""


@contextmanager
def cpu_limit(seconds: int) -> Iterator[None]:
    def expire(*details: object) -> None:
        raise RuntimeError(f"the run has not ended after {seconds} s of CPU time")

    previous = signal.signal(signal.SIGVTALRM, expire)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds, 1)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous)


@dataclass(frozen=True)
class Result:
    is_durable: bool
    counts: Counter[str]
    problem: str
    """Empty if the run passed. Otherwise, a command that replays it, with the violation as a comment."""
    trace: list[str]


@dataclass(frozen=True)
class Settings:
    """Together with a seed, these determine a run."""

    seconds: int = DEFAULT_SECONDS
    features: tuple[str, ...] = ()
    bug: str = ""
    is_focused: bool = False
    story: str = ""

    def options(self, seed: int) -> Options:
        options = draw_options(seed, self.seconds, self.features, 0 if self.bug else EXTRA_SHARE)
        return with_story(options, self.story) if self.story else options

    def command(self, seed: int) -> str:
        flags = (
            "".join(f" --{name}" for name in self.features)
            + f" --story {self.story}" * bool(self.story)
            + f" --plant {self.bug}" * bool(self.bug)
            + " --focus" * self.is_focused
        )
        return f"python -m tests.sim --seed {seed} --seconds {self.seconds}{flags}"

    def run(self, seed: int, *, keeps_trace: bool = False) -> Result:
        started, problem = time.process_time(), ""
        options = self.options(seed)
        if self.is_focused:
            options = BUGS[self.bug].focus(options)
        world = World(seed, options)
        try:
            with (
                planted(self.bug) if self.bug else nullcontext(),
                cpu_limit(CPU_LIMIT_SECONDS + self.seconds // 10),
            ):
                world.simulate()
        except Violation as violation:
            problem = str(violation)
        except (Exception, NodeStopped) as error:  # a node that crashes or cannot start is a finding too
            problem = repr(error)
            world.log.append(traceback.format_exc())
        # A node survives an exception in a read, even a checker's. It is the cause of whatever follows.
        problem = next(
            (entry.splitlines()[-1] for entry in world.log if "ERR internal error" in entry), problem
        )
        counts = world.counts
        counts.update({"seeds": 1, "violations": int(bool(problem)), "simulated seconds": self.seconds})
        counts["CPU milliseconds"] = round(1000 * (time.process_time() - started))
        return Result(
            bool(options.durable_replicas),
            counts,
            problem and f"{self.command(seed)}  # {problem}",
            [*world.log, str(options)] if keeps_trace else [],
        )


def find_bug(settings: Settings) -> str:
    """Return the replay line of a seed that exposes the planted bug, or an empty string.

    The search skips the seeds whose options are unlikely to provoke it.
    """
    bug = BUGS[settings.bug]
    settings = replace(settings, story=bug.story or settings.story)
    for seed in range(MAX_SEEDS):
        options = settings.options(seed)
        if bug.is_likely_with(bug.focus(options) if settings.is_focused else options):
            problem = settings.run(seed).problem
            if re.search(bug.violation, problem.partition("#")[2]):
                return problem
    return ""


def prepare_worker() -> None:
    """A signal ends a worker at once. A run makes few cycles before its end, so collect rarely.

    A worker that is not forked, as on macOS and from Python 3.14 on, could not import this from `__main__`.
    """
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    builtin_commands.load()
    gc.freeze()
    gc.set_threshold(200_000, 1, 1)
