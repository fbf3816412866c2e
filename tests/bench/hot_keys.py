"""`python -m tests.bench.hot_keys`: how soon a hot key and its slot are found, and what the statistics cost.

The cost compares short rounds on the same process, with the statistics on and off in turn. Random keys spread
over all slots, which is the worst case for the counters.
"""

from __future__ import annotations

import sys
import time
from random import Random
from statistics import median

from shoal.cluster.slots import key_slot
from tests.bench.comparison import add_load_options, request_count
from tests.bench.load import Case, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import RANDOM_KEY, VALUE, Server, clusters, connected, fill, send_all
from tests.processes.nodes import ask

TARGET_SECONDS, TARGET_PERCENT = 5, 3
HOT_SHARE = 0.05
COMMANDS = {"GET": (), "SET": (VALUE,), "GETBIT": ("0",)}
"""GETBIT stands for the commands without a compiled handler."""


def seconds_to_find(port: int, keys: int) -> float:
    """Send a skewed load until both commands name its hot key. Gives up after twice the target."""
    rng, hot, began = Random(1), b"key:%012d" % 0, time.monotonic()
    with connected(port) as connection:
        while time.monotonic() - began < 2 * TARGET_SECONDS:
            numbers = (0 if rng.random() < HOT_SHARE else rng.randrange(keys) for _ in range(10_000))
            send_all(connection, ((b"GET", b"key:%012d" % number) for number in numbers))
            hottest = ask(port, "HOTKEYS", "GET")
            slot = ask(port, "CLUSTER", "SLOT-STATS", "ORDERBY", "cpu-usec", "LIMIT", 1)[0][0]
            if hottest and hottest[0][1] == hot.decode() and slot == key_slot(hot):
                break
    return time.monotonic() - began


def extra_percent(server: Server, case: Case, rounds: int) -> float:
    ratios = []
    for number in range(rounds):
        cpu_us = {}
        for is_on in (True, False) if number % 2 else (False, True):
            enabled, top_k = ("yes", 16) if is_on else ("no", 0)
            ask(server.port, "CONFIG", "SET", "cluster-slot-stats-enabled", enabled, "hotkeys-top-k", top_k)
            cpu_us[is_on] = run(case, *server).cpu_us
        ratios.append(cpu_us[True] / cpu_us[False])
    return 100 * (median(ratios) - 1)


def main() -> int:
    parser = argument_parser(__doc__, servers=["shoal", "pure"], cases=COMMANDS)
    add_load_options(parser, requests=20_000)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.set_defaults(rounds=30)
    options = parse_options(parser)
    table = Table("Hot keys and slots", options.servers, ".1f")
    with clusters(options.servers) as servers:
        for server in servers.values():
            fill(server.port, range(options.keys))
        seconds = {name: seconds_to_find(server.port, options.keys) for name, server in servers.items()}
        table.add_absolute("Seconds to find both", seconds, at_most=TARGET_SECONDS)
        for command in options.cases:
            arguments = ("-r", str(options.keys), command, RANDOM_KEY, *COMMANDS[command])
            for depth in options.in_flight:
                case = Case(command, depth, request_count(options.requests, depth), arguments=arguments)
                extra = {name: extra_percent(node, case, options.rounds) for name, node in servers.items()}
                table.add_absolute(
                    f"Extra CPU %, {command}, {depth} in flight", extra, at_most=TARGET_PERCENT
                )
    return exit_status(table)


if __name__ == "__main__":
    sys.exit(main())
