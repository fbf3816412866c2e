"""`python -m tests.bench.slot_moves`: CLUSTER MIGRATESLOTS for each shape of data.

The data moves between two primaries. CPU time, which is that of all nodes, and duration are measured without
clients. Then the data moves again, while a client on each primary reads a key that stays there.
"""

from __future__ import annotations

import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from tests.bench.load import cpu_seconds
from tests.bench.migration_load import client, move_atomically, p99, slot_tags, wait_for_agreement
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import NO_SYNC_DELAY, PROGRAMS, connected, send_all
from tests.processes.nodes import Node, running_cluster

REFERENCE = "valkey9"
DIRECTIVES = (*NO_SYNC_DELAY, "--save", "", "--cluster-node-timeout", "60000")
MOVING_SLOTS = 1000
TAGS = slot_tags()
KEY = TAGS[0]
STAYING_KEYS = (TAGS[MOVING_SLOTS].encode(), TAGS[-1].encode())
VALUE = "x" * 100
HOUR_MS = 3_600_000

Commands = Iterable[tuple[Any, ...]]


def _keys(count: int) -> Iterator[str]:
    return (f"{TAGS[number % MOVING_SLOTS]}:{number}" for number in range(count))


def _pairs(count: int, start: int = 0) -> Iterator[int | str]:
    for number in range(start, start + count):
        yield number
        yield f"member:{number}"


def _large(name: str, pairs: int = 300_000) -> Commands:
    return ((name, KEY, *_pairs(1000, start)) for start in range(0, pairs, 1000))


def _expiring_hashes(count: int, fields: int) -> Commands:
    for key in _keys(count):
        for field in range(fields):
            yield "HSETEX", key, "PX", HOUR_MS + field, "FIELDS", 1, field, "value"


def _streams(count: int, entries: int, entries_per_read: int = 0) -> Commands:
    """With `entries_per_read`, ten consumers read all entries and acknowledge none."""
    for key in _keys(count):
        yield from [("XADD", key, "*", "job", VALUE)] * entries
        if entries_per_read:
            yield "XGROUP", "CREATE", key, "group", 0
            for read in range(entries // entries_per_read):
                reader = "GROUP", "group", read % 10
                yield "XREADGROUP", *reader, "COUNT", entries_per_read, "STREAMS", key, ">"


def _document() -> Commands:
    yield "JSON.SET", KEY, "$", "[]"
    yield from [("JSON.ARRAPPEND", KEY, "$", *['{"name":"member","score":1}'] * 1000)] * 300


SHAPES: dict[str, Callable[[], Commands]] = {
    "strings": lambda: (("SET", key, VALUE, "PX", HOUR_MS) for key in _keys(200_000)),
    "small-hashes": lambda: (("HSET", key, *_pairs(8)) for key in _keys(50_000)),
    "small-sorted-sets": lambda: (("ZADD", key, *_pairs(8)) for key in _keys(50_000)),
    "small-expiring-hashes": lambda: _expiring_hashes(10_000, 8),
    "small-pending-lists": lambda: _streams(5000, 10, 5),
    "strings-of-100-kb": lambda: (("SET", key, VALUE * 1000) for key in _keys(500)),
    "hashes-of-2000": lambda: (("HSET", key, *_pairs(2000)) for key in _keys(150)),
    "large-string": lambda: [("APPEND", KEY, VALUE * 10_000)] * 50,
    "large-hash": lambda: _large("HSET"),
    "large-expiring-hash": lambda: _expiring_hashes(1, 100_000),
    "large-set": lambda: _large("SADD", 150_000),
    "large-sorted-set": lambda: _large("ZADD"),
    "large-list": lambda: _large("RPUSH"),
    "large-elements": lambda: [("RPUSH", KEY, VALUE * 5000)] * 60,
    "large-stream": lambda: _streams(1, 100_000),
    "large-pending-list": lambda: _streams(1, 100_000, 100),
    "scattered-pending-list": lambda: _streams(1, 50_000, 1),
}
OWN_SHAPES: dict[str, Callable[[], Commands]] = {
    "large-array": lambda: _large("ARMSET"),
    "large-json": _document,
    "large-time-series": lambda: (("TS.ADD", KEY, number, number / 7) for number in range(100_000)),
    "large-bloom-filter": lambda: [("BF.RESERVE", KEY, 0.001, 2_000_000), *_large("BF.MADD")],
}
"""The types that Valkey lacks."""


class Figures(NamedTuple):
    cpu_seconds: float
    seconds: float
    longest_wait_ms: float
    p99_ms: float


TITLES_AND_TARGETS = (("CPU seconds", 1.5), ("Seconds", 2), ("Longest wait, ms", 1), ("p99, ms", None))


def _move_and_return(nodes: list[Node]) -> Figures:
    first, second = nodes[:2]
    keys = first.ask("DBSIZE")
    wait_for_agreement(nodes)
    cpu_before = sum(cpu_seconds(node.pid) for node in nodes)
    started = time.monotonic()
    move_atomically(first, second, MOVING_SLOTS)
    seconds = time.monotonic() - started
    wait_for_agreement(nodes)
    cpu = sum(cpu_seconds(node.pid) for node in nodes) - cpu_before
    assert second.ask("DBSIZE") == keys

    with ExitStack() as stack:
        clients = [
            stack.enter_context(client(node.port, [(b"GET", key)]))
            for node, key in zip((first, second), STAYING_KEYS, strict=True)
        ]
        move_atomically(second, first, MOVING_SLOTS)
    assert first.ask("DBSIZE") == keys
    assert not any(observed.errors for observed in clients)
    waits_ms = [1000 * wait for observed in clients for wait in observed.seconds]
    return Figures(cpu, seconds, max(waits_ms), p99(waits_ms))


def measure(server: str, commands: Commands, options: Namespace) -> Figures:
    """Return the medians of the rounds."""
    program = PROGRAMS[server].command
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), 2, options.replicas, *DIRECTIVES, command=program) as nodes,
    ):
        with connected(nodes[0].port) as connection:
            send_all(connection, commands)
            send_all(connection, [(b"WAIT", b"%d" % options.replicas, b"0")])
        rounds = [_move_and_return(nodes) for _ in range(options.rounds)]
    return Figures(*map(median, zip(*rounds, strict=True)))


def main() -> int:
    """Print the figures; exit status 1 if Shoal misses a target."""
    shapes = SHAPES | OWN_SHAPES
    parser = argument_parser(__doc__, servers=("shoal", REFERENCE), cases=shapes)
    parser.add_argument("--replicas", type=int, default=0, help="of each primary")
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_options(parser)
    measured = {}
    for shape in options.cases:
        servers = [name for name in options.servers if shape in SHAPES or name != REFERENCE]
        measured[shape] = {name: measure(name, shapes[shape](), options) for name in servers}
    tables = []
    for column, (title, target) in enumerate(TITLES_AND_TARGETS):
        table = Table(title, options.servers, reference=REFERENCE)
        for shape, by_server in measured.items():
            table.add(shape, {name: figures[column] for name, figures in by_server.items()}, at_most=target)
        tables.append(table)
    return exit_status(*tables)


if __name__ == "__main__":
    sys.exit(main())
