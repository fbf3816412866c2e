"""`python -m tests.bench.latency`: p99.9 and the longest turn in a large dataset.

Fifty clients SET random keys of a cluster node, in three phases of equal length: alone, during one BGSAVE
after another, and during one full sync after another. A real replica would run on another machine, so this
one discards the snapshot instead of loading it.

A turn's duration includes any time without a core. The last table shows how long a hypervisor withheld the
machine's cores, because each such pause makes some turn long.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import psutil

from tests.bench.load import Case, Result, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import (
    NO_SYNC_DELAY,
    RANDOM_KEY,
    VALUE,
    Server,
    clusters,
    connected,
    fill,
    info,
    longest_turn_ms,
)
from tests.processes.nodes import ask

P999_TARGET = 2.0
"""The maximum p99.9, as a multiple of Redis's."""
TURN_TARGET_MS = 5.0
POLL_SECONDS = 0.1


def do_nothing(port: int) -> None:
    time.sleep(POLL_SECONDS)


def save(port: int) -> None:
    ask(port, "BGSAVE")
    while (status := info(port, "persistence"))["rdb_bgsave_in_progress"] != "0":
        time.sleep(POLL_SECONDS)
    assert status["rdb_last_bgsave_status"] == "ok"


def full_sync(port: int) -> None:
    """Request a snapshot as a replica does, and read it up to its end mark."""
    with connected(port) as connection, connection.makefile("rb") as stream:
        connection.sendall(b"REPLCONF capa eof\r\n")
        read_line(stream, b"+OK")
        connection.sendall(b"PSYNC ? -1\r\n")
        read_line(stream, b"+FULLRESYNC")
        mark, recent = read_line(stream, b"$EOF:"), b""
        while mark not in recent:
            data = stream.read1(1 << 20)
            assert data, "the primary closed the link"
            recent = recent[-len(mark) :] + data


def read_line(stream: Iterable[bytes], prefix: bytes) -> bytes:
    """Skip the newlines that keep the link alive, and return the next line without its expected prefix."""
    line = next(filter(None, map(bytes.strip, stream)), b"")
    assert line.startswith(prefix), line
    return line.removeprefix(prefix)


PHASES = {"quiet": do_nothing, "BGSAVE": save, "sync": full_sync}


def main() -> int:
    parser = argument_parser(__doc__, cases=PHASES)
    parser.add_argument("--keys", type=int, default=2_000_000)
    parser.add_argument("--seconds", type=float, default=100, help="the approximate length of each phase")
    options = parse_options(parser)
    shoals = [name for name in options.servers if name in ("shoal", "pure")]
    probe = Case(
        "SET", 1, int(options.seconds * 2000), arguments=("-r", str(options.keys), "SET", RANDOM_KEY, VALUE)
    )
    latency, turn_rows, steal_rows = Table("p99.9 ms", options.servers), {}, {}
    with clusters(options.servers, *NO_SYNC_DELAY) as servers:
        for server in servers.values():
            fill(server.port, range(options.keys))
        for phase in options.cases:
            p999, turn_rows[phase], steal_rows[phase] = {}, {}, {}
            for name, server in servers.items():
                # Percentiles cannot be merged, so a phase is one run. A short probe determines its size.
                requests = int(run_during(PHASES[phase], probe, server).throughput * options.seconds)
                ask(server.port, "CONFIG", "RESETSTAT")
                steal_before = psutil.cpu_times().steal
                p999[name] = run_during(PHASES[phase], replace(probe, requests=requests), server).p999
                if name in shoals:
                    turn_rows[phase][name] = longest_turn_ms(server.port)
                    steal_rows[phase][name] = 1000 * (psutil.cpu_times().steal - steal_before)
            latency.add(phase, p999, at_most=P999_TARGET)
    if not shoals:
        return exit_status(latency)
    turns = Table("Longest turn, ms", shoals)
    for phase, figures in turn_rows.items():
        turns.add_absolute(phase, figures, at_most=TURN_TARGET_MS)
    steal = Table("Total steal time, ms", shoals, ".0f")
    for phase, figures in steal_rows.items():
        steal.add(phase, figures)
    return exit_status(latency, turns)


def run_during(operation: Callable[[int], None], case: Case, server: Server) -> Result:
    """Run the case, and repeat the operation until it ends."""
    with ThreadPoolExecutor(1) as background:
        load = background.submit(run, case, *server)
        while not load.done():
            operation(server.port)
        return load.result()


if __name__ == "__main__":
    sys.exit(main())
