"""`python -m tests.clients.sentinel`: real applications, while the primary is killed ten times.

Sidekiq needs Debian's ruby-sidekiq. The JavaScript clients need `npm ci` in tests/clients.
"""

from __future__ import annotations

import argparse
import sys

from tests.clients.sentinel.trial import APPLICATIONS, run_trial


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.clients.sentinel", description=__doc__)
    parser.add_argument("--kills", type=int, default=10)
    parser.add_argument("--applications", nargs="+", choices=APPLICATIONS, default=list(APPLICATIONS))
    parser.add_argument("--pause", type=float, default=0.01, help="seconds between two jobs")
    options = parser.parse_args()
    runs = run_trial(options.applications, options.kills, options.pause)
    print("| Application | Acknowledged jobs | Lost from a queue | Lost in a BRPOP | Worker restarts |")
    print("|---|--:|--:|--:|--:|")
    for run in runs:
        figures = len(run.events["queued"]), len(run.missing - run.lost_in_fetch), len(run.lost_in_fetch)
        print(f"| {run.name} | {' | '.join(map(str, figures))} | {run.worker_exits} |")
    return int(any(run.missing - run.lost_in_fetch for run in runs))


if __name__ == "__main__":
    sys.exit(main())
