"""`python -m tests.bench.fixtures`: the time that the pytest plugin adds to a test suite."""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import shoal
from tests.embedded.projects import run_pytest

SUITE = """
import pathlib, time, pytest

@pytest.mark.parametrize("number", range({tests}))
def test_it(number, {fixture}):
    {body}
    if number == {tests} - 1:
        pathlib.Path("seconds").write_text(str(time.perf_counter() - COLLECTED))

COLLECTED = time.perf_counter()
"""


def main() -> int:
    """Print the medians; exit status 1 if one misses its target."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.fixtures", description=__doc__)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--tests", type=int, default=1000)
    options = parser.parse_args()
    tests = options.tests
    rows = {
        "First test with a server, s": (0.5, lambda: run_suite("shoal_redis", 1)),
        "First test with six nodes, s": (2, lambda: run_suite("shoal_redis_cluster", 1)),
        f"Added to {tests} tests, s": (5, lambda: run_suite("shoal_redis", tests) - run_suite("", tests)),
        "Clearing a server, ms": (1, lambda: time_reset(shoal.Server())),
        "Clearing six nodes, ms": (1, lambda: time_reset(shoal.Cluster())),
    }
    print("| Measurement | Median | Target |\n|---|--:|--:|")
    has_missed = False
    for label, (target, measure) in rows.items():
        figure = median(measure() for _ in range(options.runs))
        has_missed |= figure > target
        print(f"| {label} | {figure:.2f} | {target} |", flush=True)
    return int(has_missed)


def run_suite(fixture: str, tests: int) -> float:
    """Seconds from the import of the test module to the end of its last test."""
    body = f"assert {fixture}.incr('key') == 1" if fixture else "pass"
    with TemporaryDirectory() as directory:
        Path(directory, "test_it.py").write_text(SUITE.format(tests=tests, fixture=fixture, body=body))
        run_pytest(Path(directory))
        return float(Path(directory, "seconds").read_text())


def time_reset(group: shoal.Server | shoal.Cluster) -> float:
    """Milliseconds to delete ten keys."""
    durations = []
    with group, group.client() as client:
        for _ in range(100):
            for key in range(10):
                client.set(str(key), "value")
            began = time.perf_counter()
            group.reset()
            durations.append(time.perf_counter() - began)
    return median(durations) * 1000


if __name__ == "__main__":
    sys.exit(main())
