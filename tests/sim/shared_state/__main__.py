"""`python -m tests.sim.shared_state`: changes the shared state amid faults, seed after seed."""

from __future__ import annotations

import argparse
import gc
import sys
from collections import Counter

from tests.sim.shared_state.trial import Trial
from tests.sim.trials import finds_violation, parse_with_seeds


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.shared_state", description=__doc__)
    options, seeds = parse_with_seeds(parser)
    gc.set_threshold(50_000)  # as in a node
    is_replay = options.seed is not None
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
