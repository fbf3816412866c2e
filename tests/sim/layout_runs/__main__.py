"""`python -m tests.sim.layout_runs`: lets nodes found a cluster among faults, or keep its layout."""

from __future__ import annotations

import argparse
import gc
import sys
from collections import Counter

from pytest import MonkeyPatch

from tests.sim.layout_runs.planted_bugs import BUGS
from tests.sim.layout_runs.trial import Trial
from tests.sim.layout_runs.upkeep_trial import UpkeepTrial
from tests.sim.trials import finds_violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.layout_runs", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000, help="how many")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay one run and print the nodes' logs")
    parser.add_argument("--upkeep", action="store_true", help="begin the faults after the founding")
    parser.add_argument("--plant", choices=BUGS, help="break a rule")
    options = parser.parse_args()
    if options.plant:
        BUGS[options.plant](MonkeyPatch())
    gc.set_threshold(50_000)  # as in a node
    counts = Counter(seeds=0, violations=0)
    is_replay = options.seed is not None
    for seed in [options.seed] if is_replay else range(options.first, options.first + options.seeds):
        trial = UpkeepTrial(seed) if options.upkeep else Trial(seed)
        counts["violations"] += finds_violation(
            trial.run, trial.fleet, f"--seed {seed}", prints_log=is_replay
        )
        counts.update(trial.counts, seeds=1)
    print(", ".join(f"{count} {name}" for name, count in counts.items()))
    return int(counts["violations"] > 0)


if __name__ == "__main__":
    sys.exit(main())
