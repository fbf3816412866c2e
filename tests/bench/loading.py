"""`python -m tests.bench.loading`: the CPU time that a server needs to load a snapshot.

Each server loads the file that it has written itself. A new server does that for DEBUG RELOAD NOSAVE, as it
would at its start. The rest of a start varies by more than the file takes.
"""

from __future__ import annotations

import shutil
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from statistics import median

from tests.bench.load import cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import PROGRAMS, connected, send_all, started
from tests.processes.nodes import ask

WORDS = [
    "the",
    "of",
    "order",
    "user",
    "cart",
    "price",
    "total",
    "status",
    "paid",
    "shipped",
    "2026",
    "true",
    "false",
    "null",
    "id",
    "name",
]

Commands = Iterator[tuple[str | float, ...]]


def text(rng: Random, words: int) -> str:
    return " ".join(rng.choices(WORDS, k=words))


def strings(rng: Random, count: int) -> Commands:
    return (("SET", f"string:{number}", text(rng, 4), "EX", 9000) for number in range(count))


def pages(rng: Random, count: int) -> Commands:
    return (("SET", f"page:{number}", text(rng, 200)) for number in range(count // 10))


def hashes(rng: Random, count: int) -> Commands:
    for number in range(count // 4):
        yield (
            "HSET",
            f"hash:{number}",
            "id",
            number,
            "name",
            text(rng, 2),
            "seen",
            rng.random(),
            "cart",
            text(rng, 8),
        )


def small_collections(rng: Random, count: int) -> Commands:
    for number in range(count // 20):
        members = [f"user:{member}" for member in rng.sample(range(10**6), 10)]
        yield "RPUSH", f"list:{number}", *members
        yield "SADD", f"set:{number}", *members
        yield "SADD", f"ids:{number}", *rng.sample(range(10**6), 10)
        yield (
            "ZADD",
            f"zset:{number}",
            *(word for member in members for word in (rng.randrange(10**9), member)),
        )


def large_collections(rng: Random, count: int) -> Commands:
    for number in range(count // 4):
        yield "RPUSH", f"long-list:{number % 10}", text(rng, 10)
        yield "SADD", f"large-set:{number % 10}", f"user:{number}"
        yield "HSET", f"large-hash:{number % 10}", f"user:{number}", text(rng, 6)
        yield "ZADD", f"large-zset:{number % 10}", rng.random(), f"user:{number}"


def streams(rng: Random, count: int) -> Commands:
    return (
        ("XADD", f"stream:{number % 10}", "*", "type", "click", "body", text(rng, 8))
        for number in range(count)
    )


def mixed(rng: Random, count: int) -> Commands:
    for part in (strings, pages, hashes, small_collections, large_collections, streams):
        yield from part(rng, count // 4)


DATASETS: dict[str, Callable[[Random, int], Commands]] = {
    each.__name__.replace("_", "-"): each
    for each in (strings, pages, hashes, small_collections, large_collections, streams, mixed)
}


def main() -> int:
    parser = argument_parser(__doc__, cases=DATASETS)
    parser.add_argument("--size", type=int, default=200_000, help="about as many strings or elements")
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_options(parser)
    table = Table("CPU ms to load", options.servers, ".0f")
    for case in options.cases:
        commands = list(DATASETS[case](Random(1), options.size))
        figures = {name: loading_ms(name, commands, options.rounds) for name in options.servers}
        table.add(case, figures, at_most=1 if case == "mixed" else 1.3)
    return exit_status(table)


def loading_ms(name: str, commands: list[tuple[str | float, ...]], rounds: int) -> float:
    program, figures = PROGRAMS[name].command, []
    with tempfile.TemporaryDirectory() as folder:
        with started(program, "--dir", folder) as server, connected(server.port) as connection:
            send_all(connection, [*commands, ("SAVE",)])
            keys = ask(server.port, "DBSIZE")
        for _ in range(rounds):
            with started(program, "--enable-debug-command", "yes") as server:
                shutil.copy(Path(folder, "dump.rdb"), ask(server.port, "CONFIG", "GET", "dir")[1])
                before = cpu_seconds(server.pid)
                assert ask(server.port, "DEBUG", "RELOAD", "NOSAVE") == "OK"
                figures.append(cpu_seconds(server.pid) - before)
                assert ask(server.port, "DBSIZE") == keys
    return median(figures) * 1000


if __name__ == "__main__":
    sys.exit(main())
