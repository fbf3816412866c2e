"""`python -m tests.sim.plain`: plain clients amid faults, seed after seed."""

from __future__ import annotations

import argparse
import gc
import os
import sys
from collections import Counter

from tests.sim.plain.trial import EPISODES, Trial
from tests.sim.trials import finds_violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.plain", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay one run and print the nodes' logs")
    parser.add_argument("--focus", choices=EPISODES, default="", help="use only this kind of episode")
    options = parser.parse_args()
    is_replay = options.seed is not None
    seeds = [options.seed] if is_replay else range(options.start, options.start + options.seeds)
    gc.set_threshold(50_000)  # as in a node
    counts, failures = Counter[str](), 0
    for seed in seeds:
        trial = Trial(seed, options.focus)
        replay = f"--seed {seed}" + f" --focus {options.focus}" * bool(options.focus)
        failures += finds_violation(trial.run, trial.cluster, replay, prints_log=is_replay)
        counts += trial.stage.counts
    seen = ", ".join(f"{number} {name}" for name, number in counts.most_common())
    print(f"{len(seeds)} seeds, {failures} violations. The clients saw {seen}.")
    return int(failures > 0)


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # it decides the order of keys in a snapshot and a SCAN
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
