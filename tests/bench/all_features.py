"""`python -m tests.bench.all_features`: the primary's CPU time with the features of production all at once.

These are cluster mode, an ACL user, a replica, the AOF, a full cache, notifications and transactions. A
client listens to expired keys, or in the last case to all events.
"""

from __future__ import annotations

import sys

from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.workloads import measure
from tests.bench.workloads_traffic import ALL_FEATURES

TARGET = 1.0


def main() -> int:
    parser = argument_parser(__doc__, cases=ALL_FEATURES)
    parser.add_argument("--rounds", type=int, default=5, help="after one that warms up")
    parser.add_argument("--steps", type=int, help="for each client in each round")
    options = parse_options(parser)
    table = Table("CPU µs per step", options.servers, ".1f")
    for name in options.cases:
        table.add(name, measure(ALL_FEATURES[name], options), at_most=TARGET)
    return exit_status(table)


if __name__ == "__main__":
    sys.exit(main())
