"""`python -m tests.bench.full_cache`: the cost of commands on a server that is at `maxmemory`.

Each server is filled once for each size, and then takes the policies in turn. All keys of the fill have a
TTL, so that the volatile policies can evict them. For a short run, try `--megabytes 100 --policies
allkeys-lru`.
"""

from __future__ import annotations

import sys
from argparse import Namespace
from collections import deque
from collections.abc import Callable, Iterator
from hashlib import sha1
from itertools import count, islice
from random import Random

from tests.bench.comparison import IN_FLIGHT, add_load_options, compare, request_count
from tests.bench.load import Case
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Command, all_started, fill_until_eviction
from tests.processes.nodes import ask

POLICIES = (
    *("allkeys-lru", "allkeys-lfu", "allkeys-random"),
    *("volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"),
)
CLIENTS = 50
TTL = (b"EX", b"100000")
RATE_LIMITER = b"""
local calls = redis.call('INCR', KEYS[1])
if calls == 1 then redis.call('EXPIRE', KEYS[1], ARGV[1]) end
return calls
"""
SMALL_KEYS = 1000
"""The number of lists, and of the script's counters."""
TARGET, SCRIPT_TARGET = 1.0, 1.5
"""The maximum CPU time per request, as a multiple of that of Redis 8.8."""
GROWTH_TARGET = 1.5
"""The maximum CPU time per request at the largest size, as a multiple of that at the smallest."""


class Traffic:
    """Endless commands for each case. redis-benchmark cannot alternate between commands."""

    def __init__(self, value: bytes, keys_written: int) -> None:
        self._value = value
        self._keys_written = keys_written
        self._new_keys = (b"new:%012d" % number for number in count())
        self._rng = Random(0)
        self._to_delete = deque(islice(self._new_keys, CLIENTS * max(IN_FLIGHT)))
        """A queue, so that no DEL overtakes the SET of its key on another connection."""

    def set(self) -> Iterator[Command]:
        for key in self._new_keys:
            yield b"SET", key, self._value, *TTL

    def set_and_del(self) -> Iterator[Command]:
        """Every other new key stays, so that the server remains full."""
        while True:
            first, second = islice(self.set(), 2)
            self._to_delete.append(first[1])
            yield from (first, second, (b"DEL", self._to_delete.popleft()))

    def lpush_and_ltrim(self) -> Iterator[Command]:
        while True:
            key = b"list:%d" % self._rng.randrange(SMALL_KEYS)
            yield b"LPUSH", key, self._value
            yield b"LTRIM", key, b"0", b"9"

    def script(self) -> Iterator[Command]:
        digest = sha1(RATE_LIMITER).hexdigest().encode()
        while True:
            yield b"EVALSHA", digest, b"1", b"calls:%d" % self._rng.randrange(SMALL_KEYS), TTL[1]

    def mix(self) -> Iterator[Command]:
        """Six GETs for every three SETs and one DEL."""
        while True:
            yield from islice(self.set_and_del(), 3)
            yield next(self.set())
            for _ in range(6):
                yield b"GET", b"key:%012d" % self._rng.randrange(self._keys_written)


CASES: dict[str, Callable[[Traffic], Iterator[Command]]] = {
    "SET": Traffic.set,
    "DEL": Traffic.set_and_del,
    "LTRIM": Traffic.lpush_and_ltrim,
    "EVALSHA": Traffic.script,
    "MIX": Traffic.mix,
}


def main() -> int:
    parser = argument_parser(__doc__, cases=CASES)
    add_load_options(parser, requests=4000)
    parser.set_defaults(rounds=3)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[100, 1024], help="values of maxmemory")
    parser.add_argument("--policies", nargs="+", choices=POLICIES, default=POLICIES)
    parser.add_argument("--value-bytes", type=int, default=300)
    options = parse_options(parser)
    tables, costs = [], []
    for megabytes in sorted(options.megabytes):
        table = Table(f"CPU µs per request, full at {megabytes} MB", options.servers)
        tables.append(table)
        costs.append(measure_size(megabytes, options, table))
    if len(costs) > 1:
        growth = Table("Cost at the largest size over the smallest", options.servers, reference=None)
        tables.append(growth)
        for label, smallest in costs[0].items():
            ratios = {name: costs[-1][label][name] / cost for name, cost in smallest.items()}
            growth.add_absolute(label, ratios, at_most=GROWTH_TARGET)
    return exit_status(*tables)


def measure_size(megabytes: int, options: Namespace, table: Table) -> dict[str, dict[str, float]]:
    """Fill the table for one `maxmemory`. Returns its figures by row and server."""
    value, costs = b"v" * options.value_bytes, {}
    directives = ("--maxmemory", f"{megabytes}mb", "--maxmemory-policy", options.policies[0])
    with all_started(options.servers, *directives) as servers:
        written = [fill_until_eviction(server.port, value, *TTL) for server in servers.values()]
        traffic = Traffic(value, min(written))
        for policy in options.policies:
            for server in servers.values():
                ask(server.port, "CONFIG", "SET", "maxmemory-policy", policy)
                ask(server.port, "SCRIPT", "LOAD", RATE_LIMITER)
            for case in options.cases:
                for depth in options.in_flight:
                    label = f"{policy}, {case}, {depth} in flight"
                    requests = request_count(options.requests, depth)
                    load = Case(case, depth, requests, CLIENTS, generated=CASES[case](traffic))
                    (row,) = compare(servers, [load], options.rounds, subtracts_connections=False)
                    costs[label] = row.figures("cpu_us")
                    table.add(label, costs[label], at_most=SCRIPT_TARGET if case == "EVALSHA" else TARGET)
    return costs


if __name__ == "__main__":
    sys.exit(main())
