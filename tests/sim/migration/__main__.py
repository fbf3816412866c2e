"""`python -m tests.sim.migration`: repeats a migration with a fault at each of its steps, seed after seed."""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Iterator, Sequence
from itertools import count, islice
from random import Random

from tests.sim.migration.trial import FAULTS, KILLS, Trial, record_steps
from tests.sim.trials import finds_violation


def trials(
    first_seed: int, faults: Sequence[str], stride: int, is_durable: bool
) -> Iterator[tuple[int, str, int]]:
    for seed in count(first_seed):
        rng = Random(seed)
        for step in range(rng.randrange(stride), len(record_steps(seed, is_durable=is_durable)), stride):
            yield seed, rng.choice(faults), step


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.migration", description=__doc__)
    parser.add_argument("--runs", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument(
        "--faults", nargs="+", choices=[*FAULTS, "all"], default=[*KILLS], help="default: the kills"
    )
    parser.add_argument("--stride", type=int, default=1, help="use only every nth step")
    parser.add_argument("--step", type=int, help="replay one run and print the nodes' logs")
    parser.add_argument("--durable", action="store_true", help="every acknowledged write must survive")
    options = parser.parse_args()
    faults = [*FAULTS] if "all" in options.faults else options.faults
    is_replay = options.step is not None
    chosen = (
        [(options.seed, faults[0], options.step)]
        if is_replay
        else trials(options.seed, faults, options.stride, options.durable)
    )
    gc.set_threshold(50_000)  # as in a node
    runs = failures = 0
    for seed, fault, step in islice(chosen, options.runs):
        trial = Trial(seed, fault, step, is_durable=options.durable)
        runs += 1
        replay = f"--seed {seed} --faults {fault} --step {step}" + " --durable" * options.durable
        failures += finds_violation(trial.run, trial.cluster, replay, prints_log=is_replay)
    print(f"{runs} migrations up to seed {seed}, {failures} violations")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
