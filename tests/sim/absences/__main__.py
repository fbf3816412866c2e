"""`python -m tests.sim.absences`: a node returns with an outdated record of a migration, seed after seed."""

from __future__ import annotations

import argparse
import sys

from tests.sim.absences.trial import Absence
from tests.sim.trials import finds_violation


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.absences", description=__doc__)
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay one run and print the nodes' logs")
    options = parser.parse_args()
    is_replay = options.seed is not None
    seeds = [options.seed] if is_replay else range(options.start, options.start + options.seeds)
    failures = sum(
        finds_violation(trial.run, trial.cluster, str(trial), prints_log=is_replay)
        for trial in map(Absence.at_random, seeds)
    )
    print(f"{len(seeds)} seeds, {failures} violations")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
