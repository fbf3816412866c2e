"""`python -m tests.bench.libraries`: the server's CPU time under real client libraries.

Each library runs in a process of its own; see `libraries_users.py`. The first round warms up.
"""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack
from importlib.util import find_spec
from statistics import median

from tests.bench import libraries_users
from tests.bench.libraries_users import USERS
from tests.bench.load import cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Server, all_started

TARGET = 1.05
"""The maximum CPU time per job or request, as a multiple of that of Redis 8.8."""


class Application:
    """A process that runs one round for each line of its input."""

    def __init__(self, library: str, server: Server, stack: ExitStack) -> None:
        url = f"redis://127.0.0.1:{server.port}/{server.database}"
        command = [sys.executable, "-W", "ignore", "-m", libraries_users.__name__, library, url]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._process, self._pids = stack.enter_context(process), server.pids

    def cpu_us(self, jobs: int) -> float:
        before = sum(map(cpu_seconds, self._pids))
        print(jobs, file=self._process.stdin, flush=True)
        if self._process.stdout.readline() != "done\n":
            raise RuntimeError("the application has failed")
        return (sum(map(cpu_seconds, self._pids)) - before) / jobs * 1e6


def main() -> int:
    parser = argument_parser(__doc__, cases=USERS)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=100, help="in each round")
    options = parse_options(parser)
    if missing := [library for library in options.cases if find_spec(library) is None]:
        parser.error(f"not installed: {', '.join(missing)}")
    table = Table("CPU µs per job", options.servers, ".0f")
    for library in options.cases:
        with all_started(options.servers) as servers:
            table.add(library, measure(library, servers, options.rounds, options.jobs), at_most=TARGET)
    return exit_status(table)


def measure(library: str, servers: dict[str, Server], rounds: int, jobs: int) -> dict[str, float]:
    with ExitStack() as stack:
        applications = {name: Application(library, server, stack) for name, server in servers.items()}
        costs = [{name: each.cpu_us(jobs) for name, each in applications.items()} for _ in range(1 + rounds)]
    return {name: median(figures[name] for figures in costs[1:]) for name in servers}


if __name__ == "__main__":
    sys.exit(main())
