"""Runs trials for a command line, and prints what went wrong."""

from __future__ import annotations

from argparse import ArgumentParser, Namespace
from collections.abc import Callable

from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import Cluster


def parse_with_seeds(parser: ArgumentParser) -> tuple[Namespace, range]:
    """Add the options that choose seeds. Returns all options, and those seeds."""
    parser.add_argument("--seeds", type=int, default=1000)
    parser.add_argument("--start", type=int, default=0, help="the first seed")
    parser.add_argument("--seed", type=int, help="replay one run and print the nodes' logs")
    options = parser.parse_args()
    first, count = (options.start, options.seeds) if options.seed is None else (options.seed, 1)
    return options, range(first, first + count)


def finds_violation(run: Callable[[], None], cluster: Cluster, options: str, *, prints_log: bool) -> bool:
    """`options` are those that replay the trial."""
    try:
        run()
    except Violation as violation:
        print(f"{options}: {violation}", flush=True)
        return True
    finally:
        if prints_log:
            print("\n".join(cluster.log))
    return False
