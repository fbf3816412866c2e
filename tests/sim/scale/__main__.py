"""How soon a large cluster knows of a failed primary, and how many bytes its nodes send on the bus."""

from __future__ import annotations

import argparse
import gc
import sys

from tests.sim.scale.measurement import TARGET_MS, Traffic, measure, redis_formula


def main() -> int:
    """Print the figures as Markdown. The exit status is 1 if the news of the kill spreads too slowly."""
    parser = argparse.ArgumentParser(prog="python -m tests.sim.scale", description=__doc__)
    parser.add_argument("--nodes", type=int, default=500, help="half of them are replicas")
    parser.add_argument("--node-timeout", type=int, default=15_000, help="in milliseconds")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if options.nodes < 6 or options.nodes % 2:
        parser.error("--nodes must be even and at least 6")
    gc.disable()  # the views are millions of objects, and none becomes garbage
    figures = measure(options.nodes, options.node_timeout, options.seed)
    columns = "All see FAIL | All know the successor | Sent per node | Busiest node | Of a core"
    print(f"| {options.nodes} nodes | {columns} |")
    print("|---|---|---|---|---|---|")
    print(f"| At rest | | | {rates(figures.at_rest)} |")
    for title, failure in (("is killed", figures.killed), ("goes silent", figures.silent)):
        times = f"{failure.known_ms / 1000:.2f} s | {failure.replaced_ms / 1000:.2f} s"
        print(f"| A primary {title} | {times} | {rates(failure.traffic)} |")
    print(
        f"| Redis's formula | | | {redis_formula(options.nodes, options.node_timeout) / 1000:,.0f} kB/s | | |"
    )
    return int(figures.killed.known_ms > TARGET_MS)


def rates(traffic: Traffic) -> str:
    return f"{traffic.mean / 1000:,.0f} kB/s | {traffic.busiest / 1000:,.0f} kB/s | {traffic.utilization:.1%}"


if __name__ == "__main__":
    sys.exit(main())
