"""`python -m tests.bench.explore`: what one rerun of `--shoal-explore` adds to the test's own CPU time."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.embedded.projects import run_pytest

TARGET_MS = 20
FIXTURES = {
    "A server": ("shoal_server", "shoal_redis"),
    "Six nodes": ("shoal_plain_cluster", "shoal_redis_plain"),
}
SUITE = """
import pathlib, string, time, pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

@pytest.fixture(scope="module")
def runs({group}):
    def seconds():
        nodes = [node.client().info("cpu") for node in {group}.nodes]
        return time.process_time() + sum(each["used_cpu_sys"] + each["used_cpu_user"] for each in nodes)
    runs, before = [], seconds()
    yield runs
    pathlib.Path("seconds").write_text(str((seconds() - before) / len(runs)))

@pytest.mark.shoal_explore(max_replies={limit})
@pytest.mark.parametrize("number", range({tests}))
def test_it(number, runs, {fixture}):
    runs.append(number)
    {fixture}.set_retry(Retry(NoBackoff(), 1))
    for key in string.ascii_letters[:10]:
        {fixture}.set(key, 1)
"""


def main() -> int:
    """Print the means; exit status 1 if one misses the target."""
    argparse.ArgumentParser(prog="python -m tests.bench.explore", description=__doc__).parse_args()
    print("| Ten writes on | Usual run, ms | Rerun, ms | Added, ms | Target |\n|---|--:|--:|--:|--:|")
    has_missed = False
    for label, names in FIXTURES.items():
        usual, rerun = ms_per_run(*names, tests=200, limit=0), ms_per_run(*names, tests=20, limit=10)
        has_missed |= rerun - usual > TARGET_MS
        print(f"| {label} | {usual:.1f} | {rerun:.1f} | {rerun - usual:.1f} | {TARGET_MS} |", flush=True)
    return int(has_missed)


def ms_per_run(group: str, fixture: str, tests: int, limit: int) -> float:
    """Of pytest and the nodes together."""
    with TemporaryDirectory() as directory:
        Path(directory, "test_it.py").write_text(
            SUITE.format(group=group, fixture=fixture, tests=tests, limit=limit)
        )
        run_pytest(Path(directory))
        return 1000 * float(Path(directory, "seconds").read_text())


if __name__ == "__main__":
    sys.exit(main())
