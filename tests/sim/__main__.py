"""Run the cluster simulator: `python -m tests.sim --seeds 200`. Replay one run with `--seed 17`."""

from __future__ import annotations

import argparse
import gc
import os
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from dataclasses import replace
from functools import partial

from tests.sim.checkers import Violation
from tests.sim.options import draw_options
from tests.sim.world import World


def run_seed(seed: int, *, strict: bool = False, trace: int = 0) -> str | None:
    """Return a line that describes the violation, or None if the run passes."""
    world = World(seed, replace(draw_options(seed), strict=strict))
    problem = None
    try:
        world.run()
    except Violation as violation:
        command = f"python -m tests.sim --seed {seed}{' --strict' if strict else ''}"
        problem = f"{command}  # {violation} [{world.options.describe()}]"
    if trace:
        print(*list(world.lines)[-trace:], sep="\n")
        print(f"seed {seed}: {world.steps} steps, {world.scheduler.now} ms, digest {world.digest}")
    return problem


def timed_run(seed: int, *, strict: bool) -> tuple[str | None, float]:
    """One run without a trace, and the CPU seconds it took."""
    started = time.process_time()
    try:
        problem = run_seed(seed, strict=strict)
    except Exception as error:
        raise RuntimeError(f"seed {seed}: {error!r}") from error
    return problem, time.process_time() - started


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim", description=__doc__)
    parser.add_argument("--seeds", type=int, default=20, help="how many seeds to run")
    parser.add_argument("--start", type=int, default=0, help="the first of them")
    parser.add_argument("--seed", type=int, help="run this one only and print its trace")
    parser.add_argument("--trace", type=int, default=60, help="how many last lines of the trace to print")
    parser.add_argument("--strict", action="store_true", help="expect more than Redis Cluster promises")
    arguments = parser.parse_args()
    gc.set_threshold(50_000, 10, 100)  # a run makes many short-lived objects and few cycles
    strict = arguments.strict
    if arguments.seed is not None:
        problem = run_seed(arguments.seed, trace=arguments.trace, strict=strict)
        print(problem or "all invariants held")
        return 1 if problem else 0
    failures, spent = 0, 0.0
    with ProcessPoolExecutor(os.cpu_count()) as pool:
        seeds = range(arguments.start, arguments.start + arguments.seeds)
        for problem, seconds in pool.map(partial(timed_run, strict=strict), seeds):
            spent += seconds
            if problem:
                failures += 1
                print(problem, flush=True)
    print(f"{arguments.seeds} seeds, {failures} failed, {spent:.1f} s of CPU")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
