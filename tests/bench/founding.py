"""`python -m tests.bench.founding`: the time that identical nodes take to form a cluster by themselves."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from tests.processes.fleet import is_formed, running_fleet
from tests.processes.nodes import wait_until

TARGET_SECONDS = {6: 10.0, 30: 60.0}


def main() -> int:
    """Print the figures; exit status 1 if a median misses its target."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.founding", description=__doc__)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--nodes", type=int, nargs="+", choices=TARGET_SECONDS, default=[*TARGET_SECONDS])
    options = parser.parse_args()
    print("Shards of two nodes, from the first start until all serve and are in sync, seconds\n")
    print("| nodes | median | slowest | target |")
    print("|--:|--:|--:|--:|")
    has_missed = False
    for count in options.nodes:
        seconds = [form_once(count) for _ in range(options.runs)]
        print(f"| {count} | {median(seconds):.1f} | {max(seconds):.1f} | {TARGET_SECONDS[count]:.0f} |")
        has_missed |= median(seconds) > TARGET_SECONDS[count]
    return int(has_missed)


def form_once(count: int) -> float:
    with tempfile.TemporaryDirectory() as folder:
        began = time.monotonic()
        with running_fleet(Path(folder), count // 2, 1) as nodes:
            wait_until(lambda: is_formed(nodes), "the nodes form a cluster")
            return time.monotonic() - began


if __name__ == "__main__":
    sys.exit(main())
