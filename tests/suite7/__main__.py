"""`python -m tests.suite7`: runs the Tcl suites of Redis 7.0.15 against Shoal.

Each file runs separately, in a copy of the suite under $SHOAL_PEERS. A failure that is not listed in
known_failures.toml is an error. So is a listed failure that passes, which keeps the list current.

With `--plain`, each file gets a new cluster of three shards, and reaches it through the plain port of a node
that does not have its database. known_plain_failures.toml lists what differs there.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

from tests.suite7.files import CLUSTER_FILES, PERSISTENCE_FILES, PLAIN_FILES, TLS_UNIT_FILES, UNIT_FILES
from tests.suite7.known import Expectation, expectations, surprises
from tests.suite7.suite import SUITE, Run, Suite, shoal_server

MAX_PARALLEL = 2


def main() -> int:
    """Run the selected files. The exit status is 1 if any result is unexpected."""
    parser = argparse.ArgumentParser(prog="python -m tests.suite7", description=__doc__.splitlines()[0])
    parser.add_argument("files", nargs="*", help="such as unit/auth or 05-slave-selection; default: all")
    parser.add_argument("--cluster", action="store_true", help="only the cluster suite")
    parser.add_argument("--unit", action="store_true", help="only the unit suite")
    parser.add_argument("--persistence", action="store_true", help="only persistence and replication")
    parser.add_argument(
        "--clients", type=int, default=1, choices=range(1, MAX_PARALLEL + 1), help="files to run in parallel"
    )
    parser.add_argument("--server", type=Path, default=shoal_server(), help="the server under test")
    parser.add_argument("--tls", action="store_true", help="use TLS everywhere; needs the Tcl package tls")
    parser.add_argument("--plain", action="store_true", help="use a whole database through a plain port")
    parser.add_argument("--logs", type=Path, help="a folder for each file's output")
    options = parser.parse_args()
    if not SUITE.exists():
        print(f"the suite is not installed: {SUITE}")
        return 2
    started = subprocess.run([options.server, "--version"], capture_output=True, text=True, check=False)
    if started.returncode:
        print(f"{options.server} does not start:\n{started.stderr}")
        return 2
    unit_files = TLS_UNIT_FILES if options.tls else UNIT_FILES
    names = options.files or list(PERSISTENCE_FILES if options.persistence else ())
    names = names or list(PLAIN_FILES if options.plain else ())
    names = names or [
        *([] if options.cluster else unit_files),
        *([] if options.unit else CLUSTER_FILES),
    ]
    runs = run_all(names, options.server, options.clients, options.logs, tls=options.tls, plain=options.plain)
    return report(runs, expectations(plain=options.plain))


def run_all(
    names: list[str], server: Path, clients: int, logs: Path | None, *, tls: bool, plain: bool
) -> list[Run]:
    """Run the files in order. Those of the cluster suite run last, one at a time."""
    expected = expectations(plain=plain)
    with tempfile.TemporaryDirectory(prefix="suite7-") as folder:
        idle: SimpleQueue[Suite] = SimpleQueue()
        for number in range(clients):
            idle.put(Suite(Path(folder), number, server, tls=tls, plain=plain))

        def run(name: str) -> Run:
            suite = idle.get()
            try:
                done = suite.run(name, expected[name].skipped if name in expected else ())
            finally:
                idle.put(suite)
            show(done)
            if logs is not None:
                logs.mkdir(parents=True, exist_ok=True)
                (logs / f"{name.replace('/', '_')}.log").write_text(done.text)
            return done

        with ThreadPoolExecutor(clients) as pool:
            runs = list(pool.map(run, [name for name in names if not name[0].isdigit()]))
        return runs + [run(name) for name in names if name[0].isdigit()]


def show(run: Run) -> None:
    """Print a one-line summary."""
    outcome = run.outcome
    print(
        f"{run.name:32} passed {len(outcome.passed):3}  failed {len(outcome.failed) - outcome.exceptions:2}"
        f"  exceptions {outcome.exceptions}  {run.seconds:6.1f} s",
        flush=True,
    )


def report(runs: list[Run], expected: dict[str, Expectation]) -> int:
    """Print the totals and the unexpected results. Returns the exit status."""
    unit = [run for run in runs if not run.name[0].isdigit()]
    cluster = [run for run in runs if run.name[0].isdigit()]
    if unit:
        passed = sum(len(run.outcome.passed) for run in unit)
        tests = sum(count_tests(run, expected.get(run.name, Expectation(0, {}))) for run in unit)
        print(f"{passed} of {tests} tests of {len(unit)} files pass: {100 * passed / max(tests, 1):.1f} %")
    if cluster:
        whole = sum(not run.outcome.failed for run in cluster)
        print(f"{whole} of {len(cluster)} files of the cluster suite pass")
    found = [
        f"{run.name}: {surprise}"
        for run in runs
        for surprise in surprises(run.outcome, expected.get(run.name, Expectation(0, {})))
    ]
    print(*found, sep="\n")
    return 1 if found else 0


def count_tests(run: Run, expected: Expectation) -> int:
    """The number of tests in a file: as counted with redis-server, or more if more ran here."""
    outcome = run.outcome
    ran = len(outcome.passed) + len(outcome.failed) - outcome.exceptions
    return max(expected.tests, ran + len(expected.skipped))


if __name__ == "__main__":
    sys.exit(main())
