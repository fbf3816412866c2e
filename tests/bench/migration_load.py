"""Clients that measure their latency while slots move."""

from __future__ import annotations

import multiprocessing
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import cycle
from multiprocessing.connection import Connection as Pipe

import hiredis

from tests.ports import HOST
from tests.processes.cluster_load import Connection


@dataclass
class Observed:
    seconds: list[float] = field(default_factory=list)
    """The latency of each command, including its redirects."""
    errors: Counter[str] = field(default_factory=Counter)


def p99(values: Sequence[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


@contextmanager
def client(port: int, commands: Sequence[tuple[bytes, ...]], rest_seconds: float = 0) -> Iterator[Observed]:
    """Repeat commands one at a time in another process. The result is filled in at the end of the block."""
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("fork").Process(
        target=_run, args=(theirs, port, commands, rest_seconds)
    )
    process.start()
    theirs.close()
    observed = Observed()
    try:
        ours.recv()
        yield observed
        ours.send("stop")
        observed.seconds, observed.errors = ours.recv()
    finally:
        process.kill()
        process.join()


def _run(pipe: Pipe, first_port: int, commands: Sequence[tuple[bytes, ...]], rest_seconds: float) -> None:
    observed, owners = Observed(), dict[bytes, int]()
    connections = {first_port: Connection((HOST, first_port))}

    def call(port: int, command: tuple[bytes, ...]) -> object:
        if port not in connections:
            connections[port] = Connection((HOST, port))
        connections[port].send(hiredis.pack_command(command))
        return connections[port].receive()

    pipe.send("ready")
    for number, command in enumerate(cycle(commands)):
        if number % 64 == 63 and pipe.poll():
            break
        port, started = owners.get(command[1], first_port), time.perf_counter()
        while isinstance(reply := call(port, command), hiredis.ReplyError):
            code = str(reply).split()[0]
            observed.errors[code] += 1
            if code not in ("MOVED", "ASK"):
                break
            port = int(str(reply).rpartition(":")[2])
            if code == "ASK":
                call(port, (b"ASKING",))
            else:
                owners[command[1]] = port
        observed.seconds.append(time.perf_counter() - started)
        if rest_seconds:
            time.sleep(rest_seconds)
    pipe.send((observed.seconds, observed.errors))
