"""`python -m tests.bench.probabilistic`: the CPU time and memory of filters and sketches.

Each of 50 clients has 16 commands in flight. Memory is the growth of the resident set.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping, Sequence
from statistics import median

import psutil

from tests.bench.load import Case, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Server, all_started_with_modules, connected, send_all

TARGET = 1.5
ITEM = "item:__rand_int__"

CREATE = (
    "BF.RESERVE bloom 0.01 10000000",
    "CF.RESERVE cuckoo 10000000",
    "CMS.INITBYPROB cms 0.001 0.01",
    "TOPK.RESERVE top 50 2000 7 0.925",
    "TDIGEST.CREATE digest",
)
COMMANDS = {
    "BF.ADD": f"bloom {ITEM}",
    "BF.EXISTS": f"bloom {ITEM}",
    "BF.MADD": "bloom" + f" {ITEM}" * 10,
    "CF.ADD": f"cuckoo {ITEM}",
    "CF.EXISTS": f"cuckoo {ITEM}",
    "CMS.INCRBY": f"cms {ITEM} 1",
    "TOPK.ADD": f"top {ITEM}",
    "TDIGEST.ADD": "digest __rand_int__",
    "TDIGEST.QUANTILE": "digest 0.99",
}
WITH_TARGET = ("BF.ADD", "BF.EXISTS")

NUMBERS = " ".join(str(number * 37 % 1009) for number in range(600))
VALUES = {
    # the number of keys, and the commands for each
    "Bloom filter, default": (50_000, ["BF.ADD {} item"]),
    "Bloom filter, 100,000 items": (100, ["BF.RESERVE {} 0.01 100000", "BF.MADD {} " + NUMBERS]),
    "Cuckoo filter, default": (10_000, ["CF.ADD {} item"]),
    "Count-min sketch, 200 x 5": (3000, ["CMS.INITBYDIM {} 200 5", "CMS.INCRBY {} a 1 b 2 c 3"]),
    "Top-k, 50": (1500, ["TOPK.RESERVE {} 50 200 5 0.9", "TOPK.ADD {} " + NUMBERS]),
    "t-digest, 600 observations": (1000, ["TDIGEST.CREATE {}", "TDIGEST.ADD {} " + NUMBERS]),
}


def send(server: Server, lines: Iterable[str]) -> None:
    with connected(server.port) as connection:
        send_all(connection, (line.encode().split() for line in lines))


def cpu_us(servers: Mapping[str, Server], command: str, requests: int, rounds: int) -> dict[str, float]:
    case = Case(command, 16, requests, arguments=("-r", "100000000", command, *COMMANDS[command].split()))
    costs = [{name: run(case, *server).cpu_us for name, server in servers.items()} for _ in range(rounds)]
    return {name: median(each[name] for each in costs) for name in servers}


def bytes_per_key(server: Server, count: int, lines: Sequence[str]) -> float:
    def resident_after(keys: range) -> int:
        step = count // 100  # short pipelines, so that buffers do not count
        for first in keys[::step]:
            numbers = range(first, first + step)
            send(server, (line.format(f"{lines[0][:3]}{count}:{each}") for each in numbers for line in lines))
        return psutil.Process(server.pid).memory_info().rss

    before = resident_after(range(-count // 10, 0))  # also imports the code
    return (resident_after(range(count)) - before) / count


def main() -> int:
    parser = argument_parser(__doc__, cases=(*COMMANDS, "memory"))
    parser.add_argument("--requests", type=int, default=80_000, help="in each round")
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_options(parser)
    tables = [Table("CPU µs per command", options.servers)]
    with all_started_with_modules(options.servers) as servers:
        for server in servers.values():
            send(server, CREATE)
        for command in (case for case in options.cases if case in COMMANDS):
            costs = cpu_us(servers, command, options.requests, options.rounds)
            tables[0].add(command, costs, at_most=TARGET if command in WITH_TARGET else None)
    if "memory" in options.cases:
        tables.append(Table("Bytes per key", options.servers, ",.0f"))
        with all_started_with_modules(options.servers) as servers:
            for label, value in VALUES.items():
                sizes = {name: bytes_per_key(server, *value) for name, server in servers.items()}
                tables[1].add(label, sizes, at_most=TARGET)
    return exit_status(*tables)


if __name__ == "__main__":
    sys.exit(main())
