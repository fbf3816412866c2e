"""`python -m tests.bench.sweep`: the server's CPU time for every data command, with small and large values.

One client keeps 16 commands in flight, by default. `sweep_cases.py` and `sweep_module_cases.py` have the
commands. Valkey lacks some of them. Each command with a compiled handler runs twice more: `observed` while a
client subscribes to all keyspace events, and `in-multi` with each batch in a transaction.
"""

from __future__ import annotations

import shlex
import sys
from argparse import Namespace
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import lru_cache, partial
from random import Random
from statistics import median
from typing import Any, NamedTuple

import hiredis

from shoal.node import implementation
from tests.bench.load import own_cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, geometric_means, parse_options
from tests.bench.servers import (
    REFERENCE,
    Server,
    all_started,
    all_started_with_modules,
    connected,
    read_reply,
    send_all,
)
from tests.bench.sweep_cases import (
    ARRAYS,
    CASES,
    SIZES,
    Command,
    Size,
    arrays,
    cases_in,
    command_of,
    dataset,
    measured_part,
)
from tests.bench.sweep_module_cases import MODULE_CASES, SHAPES, areas, document, polygon, vector

IN_FLIGHT = 16
TARGET, MEAN_TARGET = 4, 1.3
"""The maximum CPU time per command, as a multiple of that of Redis 8.8."""

WITHOUT_KEYS = ("monitoring", "connection")
MULTI, EXEC = (hiredis.pack_command((name,)) for name in ("MULTI", "EXEC"))

Row = dict[str, float]


class Group(NamedTuple):
    """Cases that run on the same servers."""

    cases: Sequence[str]
    data: Callable[[Size], Iterable[Command]] = dataset
    sizes: Sequence[str] = tuple(SIZES)
    needs_modules: bool = False
    is_observed: bool = False
    is_in_multi: bool = False
    reference: str = REFERENCE
    """The server whose figures fill the column of Redis 8.8."""


def first_cases_of_compiled_commands() -> list[str]:
    """Return one case for each command that has a compiled handler. Pure Python has none."""
    if not implementation.IS_COMPILED:
        return []
    from shoal.node.commands.native.handlers import HANDLERS

    first: dict[str, str] = {}
    for name, text in CASES.items():
        for case in () if name in WITHOUT_KEYS else cases_in(text):
            first.setdefault(command_of(case), case)
    return [case for command, case in first.items() if command in HANDLERS]


GROUPS = {
    **{name: Group(cases_in(text)) for name, text in CASES.items()},
    "connection": Group(cases_in(CASES["connection"]), sizes=["small"]),
    "arrays": Group(cases_in(ARRAYS), arrays),
    "observed": Group(first_cases_of_compiled_commands(), sizes=["small"], is_observed=True),
    "in-multi": Group(first_cases_of_compiled_commands(), sizes=["small"], is_in_multi=True),
    **{name: Group(cases_in(text), data, needs_modules=True) for name, (text, data) in MODULE_CASES.items()},
    # The tests' build of Redis 8.8 fails to read these shapes, with `std::bad_cast`.
    "flat-shapes": Group(cases_in(SHAPES), partial(areas, "FLAT"), needs_modules=True, reference="stack74"),
    "spherical-shapes": Group(
        cases_in(SHAPES), partial(areas, "SPHERICAL"), needs_modules=True, reference="stack74"
    ),
}


class Connection:
    def __init__(self, server: Server, stack: ExitStack) -> None:
        self.socket, self._reader = stack.enter_context(connected(server.port)), hiredis.Reader()

    def ask(self, *command: str) -> Any:
        self.socket.sendall(hiredis.pack_command(command))
        return self.read()

    def read(self) -> Any:
        """Raises an error reply, also one in an array such as that of EXEC."""
        reply = read_reply(self.socket, self._reader)
        if isinstance(reply, list) and reply and isinstance(reply[-1], hiredis.ReplyError):
            raise reply[-1]
        return reply

    def skip_messages(self) -> None:
        reply = self.ask("PING")
        while reply[0] != b"pong":
            reply = self.read()


class Client:
    def __init__(
        self, server: Server, group: Group, size: Size, stack: ExitStack, in_flight: int = IN_FLIGHT
    ) -> None:
        self._pid, self._group, self._size = server.pid, group, size
        self._in_flight = in_flight
        self._connection = Connection(server, stack)
        send_all(self._connection.socket, group.data(size))
        self._binary = {"{payload}": self._connection.ask("DUMP", "hash"), "{vector}": vector(Random(0))}
        self._batches = lru_cache(maxsize=8)(self._pack)
        self._subscriber = Connection(server, stack) if group.is_observed else None
        if self._subscriber is not None:
            self._subscriber.ask("CONFIG", "SET", "notify-keyspace-events", "KA")
            self._subscriber.ask("PSUBSCRIBE", "__keyspace@*")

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
        send_all(self._connection.socket, [("SELECT", 1), delete, ("SELECT", 0), delete])
        if self._subscriber is not None:
            self._subscriber.skip_messages()
        return spent / self._size.calls * 1e6

    def _run(self, batches: Sequence[bytes]) -> None:
        before, after, more_replies = (MULTI, EXEC, 2) if self._group.is_in_multi else (b"", b"", 0)
        for batch in batches:
            self._connection.socket.sendall(before + batch + after)
            for _ in range(self._in_flight + more_replies):
                self._connection.read()

    def _pack(self, text: str) -> list[bytes]:
        packed = [*map(hiredis.pack_command, self._calls(shlex.split(text)))]
        starts = range(0, len(packed), self._in_flight)
        return [b"".join(packed[start : start + self._in_flight]) for start in starts]

    def _calls(self, words: Sequence[str]) -> Iterator[Command]:
        size = self._size
        fixed = {
            "a": size.member(1),
            "b": size.member(size.elements * 3 // 4),
            "text": "t" * size.string_bytes,
            "id": "2-0",
            "last": f"{size.elements}-0",
            "document": document(size),
            "polygon": polygon(10.5, 50.5, 0.3, max(size.elements // 10, 4)),
        }
        for number in range(size.calls):
            values = fixed | {"i": number, "new": size.member(number, "n")}
            yield tuple(self._binary.get(word) or word.format_map(values) for word in words)


def main() -> int:
    parser = argument_parser(__doc__, cases=GROUPS)
    parser.add_argument("--sizes", nargs="+", choices=list(SIZES), default=list(SIZES))
    parser.add_argument("--only", nargs="+", metavar="COMMAND", help="instead of all commands of the cases")
    parser.add_argument("--rounds", type=int, default=3, help="after one that warms up")
    parser.add_argument("--in-flight", type=int, choices=(1, 2, 4, 8, 16), default=IN_FLIGHT)
    options = parse_options(parser)
    table, rows = Table("CPU µs per command", options.servers), {}
    for name in options.cases:
        for label, row in measure_group(GROUPS[name], options):
            rows.setdefault(name, []).append(row)
            table.add(f"{label} ({name})", row, at_most=TARGET)
    if not rows:
        parser.error("no case has such a command")
    means = Table("Geometric mean", options.servers)
    for name, of_group in rows.items():
        means.add(f"{name} ({len(of_group)})", geometric_means(of_group))
    everything = [row for of_group in rows.values() for row in of_group]
    means.add(f"All ({len(everything)})", geometric_means(everything), at_most=MEAN_TARGET)
    return exit_status(table, means)


def measure_group(group: Group, options: Namespace) -> Iterator[tuple[str, Row]]:
    cases = [case for case in group.cases if not options.only or command_of(case) in options.only]
    start = all_started_with_modules if group.needs_modules else all_started
    programs = {name: group.reference if name == REFERENCE else name for name in options.servers}
    note = "" if group.reference == REFERENCE else f", against {group.reference}"
    for size in (size for size in group.sizes if cases and size in options.sizes):
        with start(dict.fromkeys(programs.values())) as servers, ExitStack() as stack:
            clients = {
                name: Client(server, group, SIZES[size], stack, options.in_flight)
                for name, server in servers.items()
            }
            for case in cases:
                figures = measure(clients, case, options.rounds)
                row = {name: figures[program] for name, program in programs.items() if program in figures}
                yield f"{measured_part(case)}, {size}{note}", row


def measure(clients: Mapping[str, Client], case: str, rounds: int) -> Row:
    figures = [{name: client.cpu_us(case) for name, client in clients.items()} for _ in range(1 + rounds)]
    return {name: median(row[name] for row in figures[1:]) for name in clients}


if __name__ == "__main__":
    sys.exit(main())
