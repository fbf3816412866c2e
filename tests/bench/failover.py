"""`python -m tests.bench.failover`: from `kill -9` of a primary to the first write that a replica accepts.

Each run uses a fresh cluster of three shards. Most of a run is waiting, so a batch of clusters runs at once.
No node starts or stops during a measurement, except the victims.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from math import ceil
from pathlib import Path
from statistics import median

import hiredis

from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.resp.writer import encode_command
from tests.bench.servers import CLUSTER_MODE, PROGRAMS
from tests.processes.cluster_load import Connection
from tests.processes.mixed_cluster import is_healthy
from tests.processes.nodes import HOST, Node, form_cluster, running_nodes, wait_until

PRIMARIES = 3
OURS = ("shoal", "pure")
OUR_BATCH, THEIR_BATCH = 5, 25
"""Shoal's runs are short, and its idle nodes need more processor time and memory."""
KILL_EVERY_SECONDS = 0.23
"""Not a multiple of the servers' ticks."""
PROBE_EVERY_SECONDS = 0.002
PROBE_PRECISION = 0.005
GIVE_UP_AFTER_SECONDS = 200.0
MEDIAN_TARGET_SECONDS, P99_TARGET_SECONDS = 0.5, 1.0


def main() -> int:
    """Print the figures. The exit status is 1 if Shoal misses a target."""
    options = parse_arguments()
    measured: dict[str, dict[int, list[float]]] = {}
    is_missed = False
    if not options.json:
        print("| server | node timeout | runs | median | p99 | fastest |\n|---|---|---|---|---|---|")
    for timeout_ms in options.node_timeouts:
        for name in options.servers:
            title, seconds = PROGRAMS[name].title, measure(name, timeout_ms, options)
            measured.setdefault(title, {})[timeout_ms] = seconds
            middle, p99 = median(seconds), sorted(seconds)[ceil(0.99 * len(seconds)) - 1]
            is_missed |= name in OURS and (middle >= MEDIAN_TARGET_SECONDS or p99 >= P99_TARGET_SECONDS)
            if not options.json:
                figures = " | ".join(f"{figure:.3f} s" for figure in (middle, p99, min(seconds)))
                print(f"| {title} | {timeout_ms} | {len(seconds)} | {figures} |", flush=True)
    if options.json:
        print(json.dumps(measured, indent=2))
    return int(is_missed)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.failover", description=__doc__)
    parser.add_argument("--runs", type=int, default=50, help="for each server and node timeout")
    parser.add_argument("--servers", nargs="+", choices=PROGRAMS, default=["shoal", "redis88"])
    parser.add_argument("--node-timeouts", nargs="+", type=int, default=[15_000, 1000], metavar="MS")
    parser.add_argument("--replicas", type=int, default=1, help="for each primary")
    parser.add_argument("--batch", type=int, help="how many clusters run at once")
    parser.add_argument(
        "--directive", nargs=2, action="append", default=[], metavar=("NAME", "VALUE"), help="for Shoal only"
    )
    parser.add_argument("--json", action="store_true", help="print the seconds of every run as JSON")
    return parser.parse_args()


def measure(name: str, timeout_ms: int, options: argparse.Namespace) -> list[float]:
    """Return the seconds of every run."""
    directives = [*CLUSTER_MODE, "--cluster-node-timeout", str(timeout_ms)]
    if name in OURS:
        directives += [word for directive, value in options.directive for word in (f"--{directive}", value)]
    batch = options.batch or (OUR_BATCH if name in OURS else THEIR_BATCH)
    size, command = PRIMARIES * (1 + options.replicas), PROGRAMS[name].command
    seconds: list[float] = []
    while count := min(batch, options.runs - len(seconds)):
        with ThreadPoolExecutor(count) as pool, tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            clusters = [
                stack.enter_context(running_nodes(Path(folder, str(at)), size, *directives, command=command))
                for at in range(count)
            ]
            list(pool.map(partial(form_cluster, primaries=PRIMARIES), clusters))
            seconds += pool.map(fail_over, clusters, range(count))
    return seconds


def fail_over(nodes: list[Node], position: int) -> float:
    """Kill a primary, and return the seconds until one of its replicas accepts a write."""
    shard = position % PRIMARIES
    primary, *replicas = nodes[shard::PRIMARIES]
    write = encode_command((b"SET", key_of(shard), b"x"))
    time.sleep((1 + position) * KILL_EVERY_SECONDS)
    wait_until(lambda: all(map(is_healthy, nodes)), "the cluster is healthy")
    with ExitStack() as stack:
        probes = [stack.enter_context(closing(Connection((HOST, node.port)))) for node in replicas]
        primary.ask("SET", key_of(shard), "still the primary")
        killed = time.monotonic()
        os.kill(primary.pid, signal.SIGKILL)
        while (elapsed := time.monotonic() - killed) < GIVE_UP_AFTER_SECONDS:
            for probe in probes:
                probe.send(write)
                if not isinstance(probe.receive(), hiredis.ReplyError):
                    return time.monotonic() - killed
            time.sleep(max(PROBE_EVERY_SECONDS, PROBE_PRECISION * elapsed))
    raise RuntimeError(f"no failover within {GIVE_UP_AFTER_SECONDS} s:\n{replicas[0].log_tail}")


def key_of(shard: int) -> bytes:
    """A key in a slot of this shard."""
    names = (b"key:%d" % number for number in range(1000))
    return next(name for name in names if key_slot(name) * PRIMARIES // SLOT_COUNT == shard)


if __name__ == "__main__":
    sys.exit(main())
