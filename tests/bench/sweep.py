"""`python -m tests.bench.sweep`: the server's CPU time for every data command, with small and large values.

One client keeps 16 commands in flight. `sweep_cases.py` has the commands. Valkey lacks some of them.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import lru_cache
from random import Random
from statistics import geometric_mean, median
from typing import NamedTuple

import hiredis

from tests.bench.load import own_cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Server, all_started, connected, read_reply, send_all
from tests.bench.sweep_cases import CASES

IN_FLIGHT = 16
REFERENCE = "redis88"
TARGET, MEAN_TARGET = 4, 2
"""The maximum CPU time per command, as a multiple of that of Redis 8.8."""

Command = tuple[str | bytes | float, ...]


class Size(NamedTuple):
    elements: int
    element_bytes: int
    string_bytes: int
    calls: int
    """In each round."""

    def member(self, number: int, prefix: str = "m") -> str:
        return f"{prefix}{number:06}".ljust(self.element_bytes, "x")


SIZES = {"small": Size(10, 12, 16, 320), "large": Size(1000, 100, 10_000, 64)}


def dataset(size: Size) -> Iterator[Command]:
    rng, numbers = Random(1), range(size.elements)
    members = [size.member(number) for number in numbers]
    overlapping = [size.member(number + size.elements // 2) for number in numbers]
    for suffix, elements in (("", members), ("2", overlapping)):
        yield "SET", f"string{suffix}", rng.randbytes(size.string_bytes)
        yield "RPUSH", f"list{suffix}", *elements
        yield "SADD", f"set{suffix}", *elements
        yield "PFADD", f"sketch{suffix}", *elements
        yield from (("ZADD", f"zset{suffix}", score * 1.25, member) for score, member in enumerate(elements))
    for number, member in enumerate(members):
        yield "HSET", "hash", member, member
        yield "HSETEX", "expiring", "EX", 900, "FIELDS", 1, member, member
        yield "ZADD", "names", 0, member
        yield "GEOADD", "places", rng.uniform(10, 11), rng.uniform(50, 51), member
        yield "XADD", "stream", f"{number + 1}-0", "type", "click", "body", member
        yield "SET", f"key:{number}", rng.randrange(10**6)
    yield "RPUSH", "numbers", *rng.sample(numbers, size.elements)
    yield "SETBIT", "bits", size.string_bytes * 8 - 1, 1
    yield "XGROUP", "CREATE", "stream", "group", 0
    yield "XREADGROUP", "GROUP", "group", "consumer", "STREAMS", "stream", ">"


class Client:
    def __init__(self, server: Server, size: Size, stack: ExitStack) -> None:
        self._pid, self._size = server.pid, size
        self._socket, self._reader = stack.enter_context(connected(server.port)), hiredis.Reader()
        send_all(self._socket, dataset(size))
        self._socket.sendall(hiredis.pack_command(("DUMP", "hash")))
        self._payload = read_reply(self._socket, self._reader)
        self._batches = lru_cache(maxsize=8)(self._pack)

    def cpu_us(self, case: str) -> float:
        """The server's CPU time per call of the measured command."""
        case, *undoing = case.split(" <= ")
        *preparing, measured = case.split(" => ")
        for text in preparing:
            self._run(self._batches(text))
        batches, before = self._batches(measured), own_cpu_seconds(self._pid)
        self._run(batches)
        spent = own_cpu_seconds(self._pid) - before
        for text in undoing:
            self._run(self._batches(text))
        delete = ("DEL", "tmp", *(f"tmp:{number}" for number in range(self._size.calls)))
        send_all(self._socket, [("SELECT", 1), delete, ("SELECT", 0), delete])
        return spent / self._size.calls * 1e6

    def _run(self, batches: Sequence[bytes]) -> None:
        for batch in batches:
            self._socket.sendall(batch)
            for _ in range(IN_FLIGHT):
                read_reply(self._socket, self._reader)

    def _pack(self, text: str) -> list[bytes]:
        packed = [*map(hiredis.pack_command, self._calls(text))]
        return [b"".join(packed[first : first + IN_FLIGHT]) for first in range(0, len(packed), IN_FLIGHT)]

    def _calls(self, text: str) -> Iterator[Command]:
        size = self._size
        fixed = {
            "a": size.member(1),
            "b": size.member(size.elements * 3 // 4),
            "text": "t" * size.string_bytes,
            "id": "2-0",
            "last": f"{size.elements}-0",
        }
        for number in range(size.calls):
            values = fixed | {"i": number, "new": size.member(number, "n")}
            yield tuple(
                self._payload if word == "{payload}" else word.format_map(values) for word in text.split()
            )


def main() -> int:
    parser = argument_parser(__doc__, servers=("shoal", REFERENCE), cases=CASES)
    parser.add_argument("--sizes", nargs="+", choices=list(SIZES), default=list(SIZES))
    parser.add_argument("--only", nargs="+", metavar="COMMAND", help="instead of all commands of the cases")
    parser.add_argument("--rounds", type=int, default=3, help="after one that warms up")
    options = parse_options(parser)
    cases = [case for name in options.cases for case in CASES[name]]
    cases = [case for case in cases if not options.only or measured_part(case).split()[0] in options.only]
    table, rows = Table("CPU µs per command", options.servers, reference=REFERENCE), []
    for name in options.sizes:
        with all_started(options.servers) as servers, ExitStack() as stack:
            clients = {server: Client(servers[server], SIZES[name], stack) for server in servers}
            for case in cases:
                rows.append(measure(clients, case, options.rounds))
                table.add(f"{measured_part(case)}, {name}", rows[-1], at_most=TARGET)
    means = {server: geometric_mean(row[server] for row in rows) for server in options.servers}
    table.add("Geometric mean", means, at_most=MEAN_TARGET)
    return exit_status(table)


def measured_part(case: str) -> str:
    return case.partition(" <= ")[0].rpartition(" => ")[2]


def measure(clients: Mapping[str, Client], case: str, rounds: int) -> dict[str, float]:
    figures: Sequence[dict[str, float]] = [
        {name: client.cpu_us(case) for name, client in clients.items()} for _ in range(1 + rounds)
    ]
    return {name: median(row[name] for row in figures[1:]) for name in clients}


if __name__ == "__main__":
    sys.exit(main())
