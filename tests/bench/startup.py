"""`python -m tests.bench.startup`: the time from the start of a server to its first PONG."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from statistics import median

from tests.bench.load import cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import CLUSTER_MODE, PROGRAMS, REFERENCE, Program, started

MODES = {"standalone": (), "cluster": CLUSTER_MODE}
TARGET_SECONDS = 0.4


def main() -> int:
    parser = argument_parser(__doc__, cases=MODES)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--baseline", metavar="PATH", help="compare with another installation's shoal-server")
    options = parse_options(parser)
    reference = REFERENCE
    if options.baseline:
        reference = "baseline"
        PROGRAMS[reference] = Program("Baseline", (options.baseline,))
        options.servers = [name for name in options.servers if name != REFERENCE] + [reference]
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has bytecode
    table = Table("Seconds to the first PONG", options.servers, ".3f", reference=reference)
    for mode in options.cases:
        for name in options.servers:
            start_once(PROGRAMS[name].command, MODES[mode])  # writes any missing bytecode
        rounds = [
            {name: start_once(PROGRAMS[name].command, MODES[mode]) for name in options.servers}
            for _ in range(options.rounds)
        ]
        elapsed = {name: median(figures[name][0] for figures in rounds) for name in options.servers}
        # The work is the same in each round, and other load only adds to its CPU time.
        cpu = {name: min(figures[name][1] for figures in rounds) for name in options.servers}
        table.add_absolute(mode, elapsed, at_most=TARGET_SECONDS)
        table.add(f"{mode}, least CPU time", cpu)
    return exit_status(table)


def start_once(command: Sequence[str], directives: Sequence[str]) -> tuple[float, float]:
    """The elapsed time and the server's CPU time."""
    began = time.monotonic()
    with started(command, *directives) as server:
        return time.monotonic() - began, cpu_seconds(server.pid)


if __name__ == "__main__":
    sys.exit(main())
