"""Runs one trial for a command line, and prints what went wrong."""

from __future__ import annotations

from collections.abc import Callable

from tests.sim.checkers import Violation
from tests.sim.nodes.cluster import Cluster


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
