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
from random import Random
from typing import Any

from shoal.node import builtin_commands
from shoal.node.server.state.context import NodeStopped
from tests.sim.checkers import Violation
from tests.sim.harness.bugs import BUGS, MAX_SEEDS, Bug, bugs_of, planted
from tests.sim.harness.options import (
    ALL,
    DEFAULT_SECONDS,
    EXTRA_SHARE,
    LIVENESS_SHARE,
    Options,
    draw_options,
    with_lasting_fault,
    with_story,
    without_other_faults,
)
from tests.sim.harness.presets import MIX, PRESETS
from tests.sim.harness.rule_probes import install_probes, rule_modules, take_reached
from tests.sim.harness.world import World
from tests.sim.nodes.cluster import Cluster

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
    command: str = ""
    """It replays the run."""


@dataclass(frozen=True)
class Settings:
    """Together with a seed, these determine a run."""

    seconds: int = DEFAULT_SECONDS
    features: tuple[str, ...] = ()
    bug: str = ""
    is_focused: bool = False
    story: str = ""
    preset: str = ""
    only: str = ""
    lasting_fault: str = ""

    @property
    def planted(self) -> Bug | None:
        return BUGS[self.bug] if self.bug and self.bug in bugs_of() else None

    def options(self, seed: int) -> Options:
        bug, features = (
            self.planted,
            ALL.union(self.features) if "all" in self.features else set(self.features),
        )
        options = draw_options(
            seed, self.seconds, features.union(bug.features if bug else ()), 0 if bug else EXTRA_SHARE
        )
        options = with_story(options, self.story) if self.story else options
        options = replace(options, counts_copies=not bug or "too few copies" in bug.violation)
        options = self._add_liveness(options, seed)
        return bug.focus(options) if self.is_focused else options

    def _add_liveness(self, options: Options, seed: int) -> Options:
        """A planted bug gets only the lasting fault that it asks for."""
        bug = self.planted
        share = 0 if bug else LIVENESS_SHARE
        if "liveness" in self.features or "fresh" in self.features:
            share = 1
        kind = self.lasting_fault or (bug.lasting_fault if bug else "")
        options = with_lasting_fault(options, seed, share, kind)
        return without_other_faults(options) if "fresh" in self.features else options

    def _stage(self, seed: int) -> Any:
        if self.preset:
            return PRESETS[self.preset](seed, self.only, "durable" in self.features)
        return self.planted.trial(seed) if self.bug and self.planted.trial else None

    def command(self, seed: int) -> str:
        flags = (
            "".join(f" --{name}" for name in self.features)
            + f" --story {self.story}" * bool(self.story)
            + f" --lasting {self.lasting_fault}" * bool(self.lasting_fault)
            + f" --plant {self.bug}" * bool(self.bug)
            + f" --preset {self.preset}" * bool(self.preset)
            + f" --only {self.only}" * bool(self.only)
            + " --focus" * self.is_focused
        )
        return f"python -m tests.sim --seed {seed} --seconds {self.seconds}{flags}"

    def run(self, seed: int, *, keeps_trace: bool = False) -> Result:
        started, problem = time.process_time(), ""
        options, world, trial = self.options(seed), Cluster(seed, ()), None
        try:
            with (
                planted(self.bug) if self.bug else nullcontext(),
                cpu_limit(CPU_LIMIT_SECONDS + self.seconds // 10),
            ):
                trial = self._stage(seed)
                world = trial.cluster if trial else World(seed, options)
                trial.run() if trial else world.simulate()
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
        counts.update(
            {
                "seeds": 1,
                "violations": int(bool(problem)),
                "simulated seconds": 0 if trial else options.duration_ms // 1000,
            }
        )
        counts.update(take_reached())
        counts["CPU milliseconds"] = round(1000 * (time.process_time() - started))
        return Result(
            any(node.server.config.cluster_durable_replicas for node in world.alive),
            counts,
            problem and f"{self.command(seed)}  # {problem}",
            [*world.log, str(trial or options)] if keeps_trace else [],
            self.command(seed),
        )


def mixed_run(number: int) -> tuple[Settings, int]:
    """Return the settings and the seed of one run of `--mix`.

    The seed is scattered, because neighboring seeds of a preset may differ only in the moment of a fault.
    """
    preset, is_durable = MIX[number % len(MIX)]
    settings = Settings(features=("durable",) if is_durable else (), preset=preset)
    return settings, Random(number).randrange(1 << 31)


def run_mixed(number: int) -> Result:
    settings, seed = mixed_run(number)
    result = settings.run(seed)
    result.counts[f"seeds of {settings.preset or 'no preset'}"] += 1
    return result


def find_bug(settings: Settings) -> str:
    """Return the replay line of a seed that exposes the planted bug, or an empty string.

    The search skips the seeds whose options are unlikely to provoke it.
    """
    bug = settings.planted
    settings = replace(settings, story=bug.story or settings.story)
    other_seeds = [seed for seed in range(MAX_SEEDS) if seed != bug.first_seed]
    for seed in (bug.first_seed, *other_seeds):
        if bug.trial or bug.is_likely_with(settings.options(seed)):
            problem = settings.run(seed).problem
            if re.search(bug.violation, problem.partition("# ")[2]):
                return problem
    return ""


def is_found(bug: str) -> bool:
    return bool(find_bug(Settings(bug=bug, is_focused=True)))


def prepare_worker() -> None:
    """A signal ends a worker at once. A run makes few cycles before its end, so collect rarely.

    A worker that is not forked, as on macOS and from Python 3.14 on, could not import this from `__main__`.
    """
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.SIG_DFL)
    builtin_commands.load()
    install_probes(rule_modules())
    gc.freeze()
    gc.set_threshold(200_000, 1, 1)
