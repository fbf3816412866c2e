"""`python -m tests.bench.data_types`: the cost of commands of every data type.

The servers are standalone, because MSET uses keys of different slots.
"""

from __future__ import annotations

import sys

from tests.bench.comparison import add_load_options, compare, cpu_table, request_count
from tests.bench.load import Case
from tests.bench.report import argument_parser, exit_status, parse_options
from tests.bench.servers import all_started
from tests.processes.nodes import ask

_RANDOM = ("-r", "1000000")
ARGUMENTS: dict[str, tuple[str, ...]] = {
    "LPUSH": ("-t", "lpush"),
    "RPOP": ("-t", "rpop"),
    "LRANGE_100": ("lrange", "long", "0", "99"),
    "LRANGE_600": ("lrange", "long", "0", "599"),
    "SADD": (*_RANDOM, "-t", "sadd"),
    "SPOP": ("-t", "spop"),
    "HSET": (*_RANDOM, "-t", "hset"),
    "ZADD": (*_RANDOM, "-t", "zadd"),
    "ZRANGE_100": ("zrange", "scores", "100", "(200", "byscore"),
    "ZPOPMIN": ("-t", "zpopmin"),
    "XADD": ("xadd", "mystream", "*", "field", "value"),
    "MSET_10": (*_RANDOM, "-t", "mset"),
}
"""The redis-benchmark arguments for each case."""
FILLED_BY = {"RPOP": "LPUSH", "SPOP": "SADD", "ZPOPMIN": "ZADD"}
"""Each pop runs after the matching push, so that it always finds an element."""
SHARES = {
    "LRANGE_100": 0.2,
    "LRANGE_600": 0.1,
    "ZRANGE_100": 0.2,
    "MSET_10": 0.2,
    "SPOP": 0.7,
    "ZPOPMIN": 0.7,
}
"""Expensive cases send fewer requests. So do pops from sets, because some pushes are duplicates."""
TARGETS = {1: 1.2, 16: 1.6}
"""The maximum CPU time per request as a multiple of Redis's, by pipeline depth."""


def main() -> int:
    parser = argument_parser(__doc__, cases=ARGUMENTS)
    add_load_options(parser, requests=20_000)
    options = parse_options(parser)
    selected = {*options.cases, *map(FILLED_BY.get, options.cases)}
    table = cpu_table(options.servers)
    with all_started(options.servers) as servers:
        for server in servers.values():
            fill_ranges(server.port)
        for depth in options.in_flight:
            cases = [
                Case(
                    name, depth, request_count(options.requests * SHARES.get(name, 1), depth), arguments=words
                )
                for name, words in ARGUMENTS.items()
                if name in selected
            ]
            for row in compare(servers, cases, options.rounds):
                table.add(row.label, row.medians("cpu_us"), at_most=TARGETS[depth])
    return exit_status(table)


def fill_ranges(port: int) -> None:
    """Create a list and a sorted set of 1,000 elements for the range commands."""
    ask(port, "RPUSH", "long", *range(1000))
    ask(port, "ZADD", "scores", *(word for score in range(1000) for word in (score, f"member:{score:04}")))


if __name__ == "__main__":
    sys.exit(main())
