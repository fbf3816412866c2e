"""`python -m tests.clients.sentinel`: real applications, through ten failovers and replica restarts.

Sidekiq needs Debian's ruby-sidekiq. The JavaScript clients need `npm ci` in tests/clients.
"""

from __future__ import annotations

import argparse
import sys

from tests.clients.sentinel.trial import NAMES, run_trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.clients.sentinel", description=__doc__)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--at-most-once", action="store_true", help="leave at-least-once-pops off")
    parser.add_argument("--outages", action="store_true", help="also restart both replicas at once")
    parser.add_argument("--applications", nargs="+", choices=NAMES, default=list(NAMES))
    parser.add_argument("--pause", type=float, default=0.01, help="seconds between two jobs, or two bursts")
    options = parser.parse_args()
    runs = run_trial(
        options.applications,
        options.kills,
        options.pause,
        at_least_once=not options.at_most_once,
        outages=options.outages,
    )
    print("| Application | Acknowledged jobs | Lost | Repeated | Worker restarts |")
    print("|---|--:|--:|--:|--:|")
    for run in runs:
        figures = len(run.events["queued"]), len(run.missing), run.repeats
        print(f"| {run.name} | {' | '.join(map(str, figures))} | {run.worker_exits} |")
    return int(any(run.missing for run in runs))


if __name__ == "__main__":
    sys.exit(main())
