"""`python -m tests.clients.plain`: real applications on a plain port, through ten kills and two reshards.

It needs Debian's ruby-sidekiq, `npm ci` in tests/clients, and `pip install --target .venv/arq arq`.
"""

from __future__ import annotations

import argparse
import sys

from tests.clients.plain.trial import IN_DATABASE_0, IN_DATABASE_1, run_trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.clients.plain", description=__doc__)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--reshards", type=int, default=2)
    parser.add_argument("--at-most-once", action="store_true", help="leave at-least-once-pops off")
    parser.add_argument("--applications", nargs="+", choices=IN_DATABASE_1, default=IN_DATABASE_1)
    parser.add_argument("--verbose", action="store_true", help="also print what the applications have logged")
    options = parser.parse_args()
    applications = [(name, 1) for name in options.applications]
    applications += [(name, 0) for name in options.applications if name in IN_DATABASE_0]
    faults = ["kill"] * options.kills
    for number in range(options.reshards, 0, -1):
        faults.insert(number * options.kills // (options.reshards + 1), "reshard")
    outcomes = run_trial(applications, faults, at_least_once=not options.at_most_once)

    print(
        "| Application | Database | Acknowledged jobs | Lost | Stored, but not run | Repeated | Errors"
        " | Disconnects | Worker restarts |"
    )
    print("|---" + "|--:" * 8 + "|")
    for outcome in outcomes:
        run = outcome.run
        jobs = len(run.events["queued"]), len(run.missing), len(run.interrupted), run.repeats
        figures = outcome.database, *jobs, run.errors.total(), outcome.disconnects, run.worker_exits
        print(f"| {run.name} | {' | '.join(map(str, figures))} |")
    for outcome in outcomes:
        lines = [f"{count} × {error}\n" for error, count in outcome.run.errors.items()]
        for line in lines + (outcome.run.other_output if options.verbose else []):
            print(f"{outcome.run.name} in database {outcome.database}: {line}", end="")
    problems = [problem for outcome in outcomes for problem in outcome.problems(options.kills)]
    for problem in problems:
        print(f"FAILED: {problem}")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
