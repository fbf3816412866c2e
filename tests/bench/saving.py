"""`python -m tests.bench.saving`: the duration of SAVE, of startup from the snapshot and of a full sync."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from shutil import copy

from tests.bench.report import Table, argument_parser, parse_options
from tests.bench.servers import NO_SYNC_DELAY, PROGRAMS, fill, info, started
from tests.processes.nodes import ask


def main() -> None:
    parser = argument_parser(__doc__, servers=("shoal", "pure", "redis88"))
    parser.add_argument("--keys", type=int, default=1_000_000)
    options = parse_options(parser)
    measured = {name: speeds(PROGRAMS[name].command, options.keys) for name in options.servers}
    table = Table(f"Seconds for {options.keys:,} keys", options.servers)
    for operation in measured[options.servers[0]]:
        table.add(operation, {name: seconds[operation] for name, seconds in measured.items()})


def speeds(server: tuple[str, ...], keys: int) -> dict[str, float]:
    """The seconds for SAVE, startup and a full sync."""
    with tempfile.TemporaryDirectory() as folder, started(server, *NO_SYNC_DELAY) as (port, _):
        fill(port, range(keys))
        taken = {"SAVE": timed(lambda: ask(port, "SAVE"))}
        copy(Path(ask(port, "CONFIG", "GET", "dir")[1]) / "dump.rdb", folder)
        began = time.monotonic()
        with started(server, "--dir", folder) as (loaded, _):
            assert ask(loaded, "DBSIZE") == keys
            taken["Startup from the snapshot"] = time.monotonic() - began
        with started(server) as (replica, _):
            ask(replica, "REPLICAOF", "127.0.0.1", port)
            taken["Full sync"] = timed(lambda: wait_until_synced(replica))
            assert ask(replica, "DBSIZE") == keys
    return taken


def timed(action: Callable[[], object]) -> float:
    """The duration of `action` in seconds."""
    began = time.monotonic()
    action()
    return time.monotonic() - began


def wait_until_synced(replica: int) -> None:
    while info(replica, "replication")["master_link_status"] != "up":
        time.sleep(0.02)


if __name__ == "__main__":
    main()
