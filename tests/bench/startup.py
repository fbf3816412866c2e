"""`python -m tests.bench.startup`: the time from the start of a server to its first PONG."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from statistics import median

from tests.bench.load import cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import CLUSTER_MODE, PROGRAMS, started

MODES = {"standalone": (), "cluster": CLUSTER_MODE}
TARGET_SECONDS = 0.4


def main() -> int:
    parser = argument_parser(__doc__, cases=MODES)
    parser.add_argument("--rounds", type=int, default=7)
    options = parse_options(parser)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has bytecode
    table = Table("Seconds to the first PONG", options.servers, ".3f")
    for mode in options.cases:
        rounds = [
            {name: start_once(PROGRAMS[name].command, MODES[mode]) for name in options.servers}
            for _ in range(options.rounds)
        ]
        elapsed, cpu = (
            {name: median(figures[name][index] for figures in rounds) for name in options.servers}
            for index in (0, 1)
        )
        table.add_absolute(mode, elapsed, at_most=TARGET_SECONDS)
        table.add(f"{mode}, CPU time", cpu)
    return exit_status(table)


def start_once(command: Sequence[str], directives: Sequence[str]) -> tuple[float, float]:
    """The elapsed time and the server's CPU time."""
    began = time.monotonic()
    with started(command, *directives) as server:
        return time.monotonic() - began, cpu_seconds(server.pid)


if __name__ == "__main__":
    sys.exit(main())
