"""`python -m tests.bench`: CPU time per request and memory per key, for tables of cases.

`cases.py` and `module_cases.py` have the tables. Each has its own defaults for the requests, the rounds and
the pipeline depths. Without a table's name, this measures GET, SET and INCR.
"""

from __future__ import annotations

import sys

from tests.bench import cases, module_cases
from tests.bench.comparison import add_load_options
from tests.bench.driver import CpuTable, MemoryTable, matches
from tests.bench.report import argument_parser, exit_status, parse_options

TABLES: dict[str, CpuTable | MemoryTable] = {
    "basic": cases.BASIC,
    "types": cases.TYPES,
    "scripts": cases.SCRIPTS,
    "tls": cases.TLS,
    "memory": cases.MEMORY,
    "json": module_cases.JSON,
    "json-memory": module_cases.JSON_MEMORY,
    "probabilistic": module_cases.PROBABILISTIC,
    "probabilistic-memory": module_cases.PROBABILISTIC_MEMORY,
    "timeseries": module_cases.TIME_SERIES,
    "timeseries-memory": module_cases.TIME_SERIES_MEMORY,
}


def main() -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("tables", nargs="*", default=["basic"], metavar="TABLE", help=", ".join(TABLES))
    parser.add_argument("--cases", nargs="+", default=["*"], metavar="TITLE", help="with wildcards")
    add_load_options(parser, requests=None)
    parser.set_defaults(rounds=None, in_flight=None)
    parser.add_argument("--keys", type=int, default=100_000, help="for the tables basic and tls")
    parser.add_argument("--scale", type=float, default=1.0, help="the fraction of each memory case to store")
    options = parse_options(parser)
    if unknown := [name for name in options.tables if name not in TABLES]:
        parser.error(f"no such table: {', '.join(unknown)}")
    tables = [TABLES[name] for name in options.tables]
    titles = [case.title for table in tables for case in table.cases]
    for pattern in options.cases:
        if not any(matches(title, [pattern]) for title in titles):
            parser.error(f"no case matches {pattern!r}; the titles are {titles}")
    reports = []
    for table in tables:
        if any(matches(case.title, options.cases) for case in table.cases):
            reports += table.measure(options)
    return exit_status(*reports)


if __name__ == "__main__":
    sys.exit(main())
