"""`python -m tests.bench.memory`: the memory for a million elements of each data type.

The targets apply to the growth of `used_memory`. Shoal counts that figure itself, so it is checked against
its allocators' report. Resident memory is a further cross-check. The servers are standalone.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import psutil

from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import PROGRAMS, Server, connected, info, send_all, started
from tests.processes.nodes import ask

MILLION = 1_000_000
ELEMENTS_PER_COMMAND = 10
MAX_ERROR_PERCENT = 10


@dataclass(frozen=True)
class Dataset:
    title: str
    command: bytes
    element: Callable[[int], tuple[bytes, ...]]
    """The arguments that add the element with this number."""
    elements_per_key: int
    target: float = 1.5
    """The maximum memory, as a multiple of Redis's."""

    def commands(self, elements: int) -> Iterator[tuple[bytes, ...]]:
        step = min(self.elements_per_key, ELEMENTS_PER_COMMAND)
        for first in range(0, elements, step):
            words = (word for number in range(first, first + step) for word in self.element(number))
            yield self.command, b"key:%010d" % (first // self.elements_per_key), *words


def string(number: int) -> tuple[bytes, ...]:
    return (b"value:%010d" % number,)


def field(number: int) -> tuple[bytes, ...]:
    return b"field:%07d" % number, b"value:%07d" % number


def common_field(number: int) -> tuple[bytes, ...]:
    return b"field:%d" % (number % 10), b"value:%07d" % number


def member(number: int) -> tuple[bytes, ...]:
    return (b"member:%07d" % number,)


def integer(number: int) -> tuple[bytes, ...]:
    return (b"%d" % number,)


def scored_member(number: int) -> tuple[bytes, ...]:
    return b"%d" % number, *member(number)


DATASETS = {
    "strings": Dataset("A million keys of 14 bytes with values of 16", b"SET", string, 1, target=1),
    "hash": Dataset("A hash of a million fields", b"HSET", field, MILLION),
    "hashes": Dataset("100,000 hashes with the same ten fields", b"HSET", common_field, 10),
    "distinct_hashes": Dataset("100,000 hashes, each with its own ten fields", b"HSET", field, 10),
    "set": Dataset("A set of a million", b"SADD", member, MILLION),
    "sets": Dataset("100,000 sets of ten", b"SADD", member, 10),
    "integer_sets": Dataset("100,000 sets of ten integers", b"SADD", integer, 10),
    "list": Dataset("A list of a million", b"RPUSH", member, MILLION),
    "lists": Dataset("100,000 lists of ten", b"RPUSH", member, 10),
    "sorted_set": Dataset("A sorted set of a million", b"ZADD", scored_member, MILLION),
    "sorted_sets": Dataset("100,000 sorted sets of ten", b"ZADD", scored_member, 10),
}


def main() -> int:
    parser = argument_parser(__doc__, cases=DATASETS)
    parser.add_argument("--scale", type=float, default=1.0, help="fraction of the full dataset size")
    options = parse_options(parser)
    elements = int(MILLION * options.scale)
    used_table, resident_rows = Table("Bytes per element", options.servers, ".1f"), {}
    errors = {}
    for case in options.cases:
        dataset, used, resident = DATASETS[case], {}, {}
        commands = list(dataset.commands(elements))
        for name in options.servers:
            with started(PROGRAMS[name].command) as server:
                used_before, resident_before = memory(server)
                allocated_before = allocated(server) if name == "shoal" else 0
                with connected(server.port) as connection:
                    send_all(connection, commands)
                used_after, resident_after = memory(server)
                if name == "shoal":
                    ratio = (used_after - used_before) / (allocated(server) - allocated_before)
                    errors[dataset.title] = {name: 100 * abs(ratio - 1)}
            used[name] = (used_after - used_before) / elements
            resident[name] = (resident_after - resident_before) / elements
        used_table.add(dataset.title, used, at_most=dataset.target)
        resident_rows[dataset.title] = resident
    resident_table = Table("Resident bytes per element", options.servers, ".1f")
    for title, resident in resident_rows.items():
        resident_table.add(title, resident)
    error_table = Table("Error of the count, in percent", ["shoal"], ".1f", reference=None)
    for title, error in errors.items():
        error_table.add_absolute(title, error, at_most=MAX_ERROR_PERCENT)
    return exit_status(used_table, error_table)


def allocated(server: Server) -> int:
    return int(ask(server.port, "MEMORY", "MALLOC-STATS").split()[-1])


def memory(server: Server) -> tuple[int, int]:
    """Used and resident bytes. Redis updates its own figure for the latter only in a tick."""
    return int(info(server.port, "memory")["used_memory"]), psutil.Process(server.pid).memory_info().rss


if __name__ == "__main__":
    sys.exit(main())
