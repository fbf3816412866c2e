"""`python -m tests.bench.large_node`: fills, saves, copies and empties a node with mixed keys.

It reports each event's time and memory, and the longest wait of another client. A wait is the CPU time of the
server's main thread during one PING, so a busy machine changes it little. The default size needs 8 GB.
"""

from __future__ import annotations

import socket
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from select import select
from typing import NamedTuple

import hiredis
import psutil

from tests.bench.load import TIMEOUT_SECONDS, Case, cpu_seconds, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import NO_SYNC_DELAY, PROGRAMS, Server, connected, info, read_reply, started
from tests.processes.nodes import ask

FILLS = {
    "Strings with a TTL": (1, f"SET k:# {'v' * 50} EX 86400"),
    "Small hashes": (5, "HSET h:# name # seen # plan free"),
    "Hashes with field TTLs": (20, "HSETEX f:# EX 86400 FIELDS 2 a # b #"),
    "Small sorted sets": (10, "ZADD z:# 1 # 2 #"),
    "Small streams": (40, "XADD x:# * a #"),
    "One large stream": (4, "XADD log * user # kind click"),
    "Pending entries": (100, "XREADGROUP GROUP g c COUNT 10 STREAMS log >"),
    "One large sorted set": (5, "ZADD board # #"),
}
"""The strings for each request, and the command. Each # is a random number."""
MAX_SAVE_RATIO, MAX_MEMORY_RATIO, MAX_WAIT_MS = 1.3, 1.5, 50


class Figures(NamedTuple):
    seconds: float
    cpu_seconds: float
    added_mb: float
    wait_ms: float


def main() -> int:
    parser = argument_parser(__doc__, cases=("events", "memory"))
    parser.add_argument("--strings", type=int, default=10_000_000, help="all other sizes follow from it")
    options = parse_options(parser)
    tables = compare_events(options) if "events" in options.cases else []
    if "memory" in options.cases:
        tables.append(memory := Table("Added resident MB", options.servers, ".1f"))
        for fill in FILLS:
            sizes = {name: added_mb(name, fill, options.strings) for name in options.servers}
            if min(sizes.values()) > 0:  # a small run may fit in free memory
                memory.add(fill, sizes, at_most=MAX_MEMORY_RATIO)
    return exit_status(*tables)


def added_mb(name: str, fill: str, strings: int) -> float:
    """On a server of its own. Beside other keys, Redis would free its old key tables meanwhile."""
    with started(PROGRAMS[name].command) as server:
        work = fills(server, strings)
        if fill == "Pending entries":
            work["One large stream"]()
        return measure(server, work[fill]).added_mb


def compare_events(options: Namespace) -> list[Table]:
    results: dict[str, dict[str, Figures]] = {}
    for name in options.servers:
        command = PROGRAMS[name].command
        with started(command, *NO_SYNC_DELAY, "--rdbcompression", "no") as server:
            for event, work in events(server, command, options.strings):
                results.setdefault(event, {})[name] = measure(server, work)

    def row(event: str, figure: str) -> dict[str, float]:
        return {name: getattr(figures, figure) for name, figures in results[event].items()}

    cpu = Table("CPU seconds, with child processes", options.servers)
    for event in results:
        cpu.add(event, row(event, "cpu_seconds"))
    seconds = Table("Seconds", options.servers)
    seconds.add("BGSAVE", row("BGSAVE", "seconds"), at_most=MAX_SAVE_RATIO)
    seconds.add("A full sync", row("A full sync", "seconds"))
    waits = Table("Longest wait in ms", options.servers, ".0f", reference=None)
    for event in results:
        waits.add_absolute(event, row(event, "wait_ms"), at_most=MAX_WAIT_MS)
    return [seconds, waits]


def measure(server: Server, work: Callable[[], None]) -> Figures:
    def totals() -> tuple[float, float, float]:
        return time.monotonic(), cpu_seconds(server.pid), psutil.Process(server.pid).memory_info().rss / 1e6

    before, wait_ms = totals(), 0.0
    with ThreadPoolExecutor(1) as pool, connected(server.port) as connection:
        job = pool.submit(work)
        while not job.done():
            wait_ms = max(wait_ms, ping_ms(server, connection))
            time.sleep(0.002)
        job.result()
    return Figures(*(now - then for now, then in zip(totals(), before, strict=True)), wait_ms)


def ping_ms(server: Server, connection: socket.socket) -> float:
    """Counts only while the reply is seen to be missing. A busy server works on while this process sleeps."""

    def main_thread_ms() -> float:
        return int(Path(f"/proc/{server.pid}/schedstat").read_text().split()[0]) / 1e6

    connection.sendall(hiredis.pack_command(("PING",)))
    began_ms = waiting_ms = now_ms = main_thread_ms()
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not select([connection], [], [], 0.0005)[0] and time.monotonic() < deadline:
        waiting_ms, now_ms = now_ms, main_thread_ms()
    read_reply(connection, hiredis.Reader())
    return waiting_ms - began_ms


def fills(server: Server, count: int) -> dict[str, Callable[[], None]]:
    ask(server.port, "XGROUP", "CREATE", "log", "g", 0, "MKSTREAM")
    return {name: partial(send, server, count // divisor, line) for name, (divisor, line) in FILLS.items()}


def events(server: Server, command: tuple[str, ...], count: int) -> Iterator[tuple[str, Callable[[], None]]]:
    yield from fills(server, count).items()
    yield "BGSAVE", partial(save, server.port)
    with started(command) as replica:
        yield "A full sync", partial(sync, replica.port, server.port)
    yield "Keys expire together", partial(expire, server, count // 5)
    yield "UNLINK of large keys", partial(free, server.port, "UNLINK", "log", "board")
    yield "A lower maxmemory", partial(evict, server.port)
    yield "FLUSHALL ASYNC", partial(free, server.port, "FLUSHALL", "ASYNC")


def send(server: Server, count: int, line: str) -> None:
    words = line.replace("#", "__rand_int__").split()
    run(Case(words[0], 64, count, clients=4, arguments=("-r", "2000000000", *words)), *server)


def save(port: int) -> None:
    ask(port, "BGSAVE")
    until(lambda: info(port, "persistence")["rdb_bgsave_in_progress"] == "0")
    assert info(port, "persistence")["rdb_last_bgsave_status"] == "ok"


def sync(replica: int, primary: int) -> None:
    ask(replica, "REPLICAOF", "127.0.0.1", primary)
    until(lambda: info(replica, "replication")["master_link_status"] == "up")
    assert ask(replica, "DBSIZE") == ask(primary, "DBSIZE")


def expire(server: Server, count: int) -> None:
    """Redis leaves the last keys for much later, so the wait is limited."""
    keys, delay = ask(server.port, "DBSIZE"), 3 + count // 200_000
    at = int(time.time()) + delay
    send(server, count, f"SET t:# v EXAT {at}")
    until(lambda: ask(server.port, "DBSIZE") <= keys or time.time() > at + 3 * delay)


def evict(port: int) -> None:
    limit = int(info(port, "memory")["used_memory"]) * 7 // 10
    ask(port, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)
    until(lambda: int(info(port, "memory")["used_memory"]) < limit * 1.05)


def free(port: int, *command: str) -> None:
    ask(port, *command)
    until(lambda: info(port, "memory")["lazyfree_pending_objects"] == "0")


def until(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not is_done():
        assert time.monotonic() < deadline, "the event did not end"
        time.sleep(0.05)


if __name__ == "__main__":
    sys.exit(main())
