"""`python -m tests.bench.reshard`: how fast slots move with their keys, while a client reads and writes them.

Each case moves the slots back and forth between two of three primaries. The time of a tool includes its
startup.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from statistics import median
from typing import NamedTuple

from tests.bench.load import cpu_seconds
from tests.bench.migration_load import (
    GIVE_UP_AFTER_SECONDS,
    client,
    move_atomically,
    p99,
    slot_tags,
    wait_for_agreement,
)
from tests.bench.servers import PROGRAMS, SHOAL, connected, send_all
from tests.processes.launcher import TOOL
from tests.processes.nodes import Node, running_cluster

DIRECTIVES = ("--enable-debug-command", "local", "--cluster-node-timeout", "60000")
"""DEBUG DIGEST blocks a node, which must not count as a failure."""
VALUE = b"x" * 100
TARGETS = {"atomic/valkey": 1}
"""How many times as fast as these cases `atomic/shoal` must be."""
MAX_PAUSE_MS = 50

Tool = Callable[[Node, Node, int], None]


class Run(NamedTuple):
    seconds: float
    cpu_seconds: float
    longest_wait_ms: float


def _shoal(source: Node, target: Node, slots: int) -> None:
    options = ("--to", target.address, "--ranges", f"0-{slots - 1}", "--yes")
    command = [*TOOL, "reshard", source.address, *options]
    subprocess.run(command, stdout=subprocess.DEVNULL, timeout=GIVE_UP_AFTER_SECONDS, check=True)


CASES: dict[str, tuple[Tool, tuple[str, ...]]] = {
    "shoal/shoal": (_shoal, SHOAL),
    "atomic/valkey": (move_atomically, PROGRAMS["valkey9"].command),
    "atomic/shoal": (move_atomically, SHOAL),
}
"""By tool and nodes. `atomic` is CLUSTER MIGRATESLOTS, until the source has deleted its keys."""


def measure(tool: Tool, server: tuple[str, ...], keys: list[bytes], slots: int, runs: int) -> list[Run]:
    """The client writes the values that the keys already have, so the digest must not change."""
    sample = Random(0).choices(keys, k=1000)
    commands = [command for key in sample for command in ((b"SET", key, VALUE), (b"GET", key))]
    measured = []
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), 3, 0, *DIRECTIVES, command=server) as nodes,
    ):
        source, target = nodes[:2]
        with connected(source.port) as connection:
            send_all(connection, ((b"SET", key, VALUE) for key in keys))
        digest = source.ask("DEBUG", "DIGEST")
        for _ in range(runs):
            wait_for_agreement(nodes)
            with client(source.port, commands) as observed:
                before, started = sum(cpu_seconds(node.pid) for node in nodes), time.monotonic()
                tool(source, target, slots)
                seconds, used = (
                    time.monotonic() - started,
                    sum(cpu_seconds(node.pid) for node in nodes) - before,
                )
            assert observed.errors.keys() <= {"MOVED"}, (server, len(measured), observed.errors)
            assert (source.ask("DBSIZE"), target.ask("DBSIZE")) == (0, len(keys))
            measured.append(Run(seconds, used, 1000 * max(observed.seconds)))
            source, target = target, source
        assert source.ask("DEBUG", "DIGEST") == digest
    return measured


def main() -> int:
    """Print the figures; exit status 1 if Shoal misses a target."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.reshard", description=__doc__)
    parser.add_argument("--cases", nargs="+", choices=list(CASES), default=list(CASES))
    parser.add_argument("--slots", type=int, default=1000)
    parser.add_argument("--keys-per-slot", type=int, default=200)
    parser.add_argument("--runs", type=int, default=5, help="how often each is measured")
    parser.add_argument("--json", action="store_true", help="print the figures as JSON")
    options = parser.parse_args()
    tags = slot_tags()[: options.slots]
    keys = [f"{tag}:{number}".encode() for tag in tags for number in range(options.keys_per_slot)]
    measured = {name: measure(*CASES[name], keys, options.slots, options.runs) for name in options.cases}
    rates = {name: len(keys) / median(run.seconds for run in runs) for name, runs in measured.items()}
    shares = {name: rate / rates[options.cases[0]] for name, rate in rates.items()}
    pauses = {name: p99([run.longest_wait_ms for run in runs]) for name, runs in measured.items()}
    if options.json:
        print(json.dumps({"runs": measured, "keys_per_second": rates, "shares": shares}, indent=2))
    else:
        print("| Tool/nodes | Seconds | Keys/s | Ratio | Nodes' CPU seconds | Longest wait, ms (p99) |")
        print("|---|--:|--:|--:|--:|--:|")
        for name, runs in measured.items():
            seconds, used, _ = map(median, zip(*runs, strict=True))
            print(
                f"| {name} | {seconds:.2f} | {rates[name]:,.0f} | {shares[name]:.2f} "
                f"| {used:.2f} | {pauses[name]:.0f} |"
            )
    if "atomic/shoal" not in rates:
        return 0
    is_slow = any(rates["atomic/shoal"] < factor * rates.get(name, 0) for name, factor in TARGETS.items())
    return int(is_slow or pauses["atomic/shoal"] >= MAX_PAUSE_MS)


if __name__ == "__main__":
    sys.exit(main())
