"""`python -m tests.sim.shared_state`: changes the shared state amid faults, seed after seed."""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.sim.shared_state.trial import Trial
from tests.sim.trials import finds_violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.shared_state", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay one run and print the nodes' logs")
    options = parser.parse_args()
    is_replay = options.seed is not None
    seeds = [options.seed] if is_replay else range(options.start, options.start + options.seeds)
    outcomes, failures = Counter[str](), 0
    for seed in seeds:
        trial = Trial(seed)
        failures += finds_violation(trial.run, trial.cluster, f"--seed {seed}", prints_log=is_replay)
        outcomes += trial.outcomes
    changes = ", ".join(f"{number} {outcome}" for outcome, number in outcomes.most_common())
    print(f"{len(seeds)} seeds, {failures} violations. Changes: {changes}")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
