"""`python -m tests.sim.absences`: a node returns with an outdated record of a migration, seed after seed."""

from __future__ import annotations

import argparse
import gc
import sys

from tests.sim.absences.trial import Absence
from tests.sim.trials import finds_violation, parse_with_seeds


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.sim.absences", description=__doc__)
    options, seeds = parse_with_seeds(parser)
    gc.set_threshold(50_000)  # as in a node
    is_replay = options.seed is not None
    failures = sum(
        finds_violation(trial.run, trial.cluster, str(trial), prints_log=is_replay)
        for trial in map(Absence.at_random, seeds)
    )
    print(f"{len(seeds)} seeds, {failures} violations")
    return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
