"""`python -m tests.bench.data_types`: commands of every data type on Shoal and redis-server 7.0.

The method is that of `python -m tests.bench`. Each pop runs after the matching push, so that it always finds
an element.
"""

from __future__ import annotations

import argparse
import sys

from tests.bench.__main__ import Measured, median_of, print_table, ratio
from tests.bench.load import Case, Result, run
from tests.bench.memory import connected
from tests.bench.servers import REDIS, SHOAL, started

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
LONG_REPLIES = ("LRANGE_100", "LRANGE_600", "ZRANGE_100", "MSET_10")
"""These cost several times as much as the others, so fewer requests are sent."""
TARGETS = {1: 2.0, 16: 4.0}
"""The maximum CPU time per request as a multiple of Redis's, by pipeline depth."""


def main() -> int:
    """Print the table; exit status 1 if a target is missed."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench.data_types", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--requests", type=int, default=50_000, help="requests per figure at 1 in flight")
    parser.add_argument("--rounds", type=int, default=3, help="rounds per result")
    parser.add_argument(
        "--only", nargs="*", default=list(ARGUMENTS), choices=list(ARGUMENTS), help="cases to run"
    )
    options = parser.parse_args()
    measured = measure(options.only, options.requests, options.rounds)
    print_table(measured)
    missed = [(command, depth) for (command, depth), pair in measured.items() if ratio(pair) > TARGETS[depth]]
    for command, in_flight in missed:
        print(f"missed: {command} at {in_flight} in flight, target {TARGETS[in_flight]}x")
    return 1 if missed else 0


def measure(commands: list[str], requests: int, rounds: int) -> Measured:
    """The median results of Shoal and Redis for each command and pipeline depth."""
    measured: Measured = {}
    with started(SHOAL) as ours, started(REDIS) as theirs:
        for port, _ in (ours, theirs):
            _fill(port)
        for in_flight in TARGETS:
            taken: dict[str, list[tuple[Result, Result]]] = {command: [] for command in commands}
            for _ in range(rounds):
                for command in commands:
                    times = (4 if in_flight > 1 else 1) / (5 if command in LONG_REPLIES else 1)
                    case = Case(command, in_flight, int(requests * times), arguments=ARGUMENTS[command])
                    taken[command].append((run(case, *ours), run(case, *theirs)))
            for command, pairs in taken.items():
                mine, real = zip(*pairs, strict=True)
                measured[command, in_flight] = median_of(mine), median_of(real)
    return measured


def _fill(port: int) -> None:
    """Create a list and a sorted set of 1,000 elements for the range commands."""
    members = " ".join(str(number) for number in range(1000))
    scored = " ".join(f"{number} member:{number:04}" for number in range(1000))
    with connected(port) as connection:
        connection.sendall(f"RPUSH long {members}\r\nZADD scores {scored}\r\n".encode())
        answers = b""
        while answers.count(b"\r\n") < 2:
            answers += connection.recv(100)
    assert answers == b":1000\r\n:1000\r\n", answers


if __name__ == "__main__":
    sys.exit(main())
