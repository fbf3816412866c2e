"""`python -m tests.bench.time_series`: the CPU time and memory of time series.

Each client has 16 commands in flight. Memory is the growth of the resident set.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from itertools import count, islice
from random import Random
from statistics import median

import psutil

from shoal.node.resp.writer import encode_commands
from tests.bench.load import Case, cpu_seconds, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Server, all_started_with_modules, connected, send_all

IN_FLIGHT, CLIENTS = 16, 20
START = 1_700_000_000_000
SERIES = 1000

VALUES: dict[str, Callable[[Random], float]] = {
    "counts": lambda rng: rng.randrange(1000),
    "readings": lambda rng: round(rng.gauss(20, 2), 1),
    "doubles": lambda rng: rng.random() * 100,
}
READS = {
    # the command, how often to send it, and the target
    **{f"TS.RANGE, 10,000 {name}": (f"TS.RANGE {name} - +", 96, 2) for name in VALUES},
    "TS.RANGE, 100 averages of 10,000": ("TS.RANGE readings - + AGGREGATION avg 100000", 1600, 2),
    "TS.RANGE, the last 10": (f"TS.RANGE readings {START + 9_990_000} +", 8000, None),
    "TS.GET": ("TS.GET readings", 32_000, None),
    "TS.MGET, 100 series": ("TS.MGET FILTER rack=1", 800, None),
    "TS.MRANGE, 100 series": ("TS.MRANGE - + AGGREGATION max 5000 FILTER rack=1", 320, None),
}
WRITES = {"TS.ADD": ("plain", 1.5), "TS.ADD, with a rule": ("ruled", None)}
SHAPES = {
    # the number of series, and the samples of each
    "10 samples": (10_000, 10),
    "5,000 samples": (150, 5000),
}


def send(server: Server, lines: Iterable[str]) -> None:
    with connected(server.port) as connection:
        send_all(connection, (line.encode().split() for line in lines))


def filling(key: str, samples: int, kind: str) -> Iterator[str]:
    rng = Random(1)
    yield f"TS.CREATE {key} LABELS host {key} kind {kind}"
    for first in range(0, samples, 500):
        numbers = range(first, min(first + 500, samples))
        yield "TS.MADD " + " ".join(f"{key} {START + 1000 * n} {VALUES[kind](rng)}" for n in numbers)


def creating() -> Iterator[str]:
    for name in VALUES:
        yield from filling(name, 10_000, name)
    for n in range(SERIES):
        yield from (f"TS.CREATE plain:{n} LABELS rack {n % 10}", f"TS.CREATE ruled:{n}", f"TS.CREATE avg:{n}")
        yield f"TS.CREATERULE ruled:{n} avg:{n} AGGREGATION avg 60000"


def adding(prefix: str) -> Iterator[tuple[bytes, ...]]:
    """redis-benchmark cannot count, and a random timestamp would be a late sample."""
    rng = Random(1)
    for n in count():
        line = f"TS.ADD {prefix}:{n % SERIES} {START + n // SERIES * 1000} {VALUES['readings'](rng)}"
        yield tuple(line.encode().split())


def write_us(server: Server, pipelines: list[bytes]) -> float:
    with ExitStack() as stack:
        clients = [stack.enter_context(connected(server.port)) for _ in range(CLIENTS)]
        before = cpu_seconds(server.pid)
        for first in range(0, len(pipelines), CLIENTS):
            for client, pipeline in zip(clients, pipelines[first:], strict=False):
                client.sendall(pipeline)
            for client in clients:
                replies = b""
                while replies.count(b"\n") < IN_FLIGHT:
                    replies += client.recv(4096)
                assert replies.count(b":") == IN_FLIGHT and b"-" not in replies, replies
        return (cpu_seconds(server.pid) - before) * 1e6 / len(pipelines) / IN_FLIGHT


def write_costs(
    servers: Mapping[str, Server], prefix: str, requests: int, rounds: int
) -> list[dict[str, float]]:
    commands, costs = adding(prefix), []
    for _ in range(rounds):
        turns = requests // IN_FLIGHT // CLIENTS
        pipelines = [encode_commands(islice(commands, IN_FLIGHT)) for _ in range(turns * CLIENTS)]
        costs.append({name: write_us(server, pipelines) for name, server in servers.items()})
    return costs


def read_costs(
    servers: Mapping[str, Server], line: str, requests: int, rounds: int
) -> list[dict[str, float]]:
    case = Case(line, IN_FLIGHT, requests, clients=2, arguments=tuple(line.split()))
    return [{name: run(case, *server).cpu_us for name, server in servers.items()} for _ in range(rounds)]


def bytes_per_series(server: Server, series: int, samples: int) -> float:
    def resident_after(numbers: range) -> int:
        lines = list(filling("{0}", samples, "readings"))
        for first in numbers[:: series // 50]:  # short pipelines, so that buffers do not count
            keys = (f"{samples}:{n}" for n in range(first, first + series // 50))
            send(server, (line.replace("{0}", key) for key in keys for line in lines))
        return psutil.Process(server.pid).memory_info().rss

    before = resident_after(range(-series // 5, 0))  # also imports the code
    return (resident_after(range(series)) - before) / series


def main() -> int:
    parser = argument_parser(__doc__, cases=("writes", "reads", "memory"))
    parser.add_argument("--requests", type=int, default=100_000, help="writes in each round")
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_options(parser)
    cpu = Table("CPU µs per command", options.servers)

    def report(label: str, costs: list[dict[str, float]], target: float | None) -> None:
        cpu.add(label, {name: median(each[name] for each in costs) for name in costs[0]}, at_most=target)

    with all_started_with_modules(options.servers) as servers:
        for server in servers.values():
            send(server, creating())
        for label, (prefix, target) in WRITES.items() if "writes" in options.cases else ():
            report(label, write_costs(servers, prefix, options.requests, options.rounds), target)
        for label, (line, requests, target) in READS.items() if "reads" in options.cases else ():
            report(label, read_costs(servers, line, requests, options.rounds), target)
    memory = Table("Bytes per series", options.servers, ",.0f")
    for label, shape in SHAPES.items() if "memory" in options.cases else ():
        with all_started_with_modules(options.servers) as servers:
            memory.add(
                label, {name: bytes_per_series(each, *shape) for name, each in servers.items()}, at_most=1.5
            )
    return exit_status(cpu, memory)


if __name__ == "__main__":
    sys.exit(main())
