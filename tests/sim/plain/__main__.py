"""`python -m tests.sim.plain`: plain clients amid faults, seed after seed."""

from __future__ import annotations

import argparse
import gc
import os
import sys
from collections import Counter

from tests.sim.plain.trial import EPISODES, Trial
from tests.sim.trials import finds_violation, parse_with_seeds


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.plain", description=__doc__)
    parser.add_argument("--focus", choices=EPISODES, default="", help="use only this kind of episode")
    options, seeds = parse_with_seeds(parser)
    is_replay = options.seed is not None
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
