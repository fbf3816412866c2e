"""`python -m tests.bench.large_cluster`: what the cluster bus costs real processes as a cluster grows.

Half of the nodes are replicas, and `shoal create` forms the cluster. The CPU time is that of all nodes.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from tests.bench.load import own_cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import CLUSTER_MODE, NO_SYNC_DELAY, PROGRAMS, Server, connected, send_all, started
from tests.processes.nodes import HOST, ask

TARGET_RATIO = 1.5
TARGET_FAILOVER_SECONDS = 1.0
SETTLING_SECONDS = 8
IDLE_SECONDS = 15
MESSAGES = 2000
TIMEOUT_SECONDS = 200
FAILOVER = "A primary is killed and replaced"


def main() -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("--nodes", type=int, default=30)
    options = parse_options(parser)
    runs = {name: measure(name, options.nodes) for name in options.servers}
    phases = list(runs[options.servers[0]].seconds)
    cpu = Table(f"CPU seconds of {options.nodes} nodes", options.servers, ".3f")
    for phase in phases:
        cpu.add(phase, {name: run.cpu_seconds[phase] for name, run in runs.items()}, at_most=TARGET_RATIO)
    durations = Table("Seconds", options.servers)
    for phase in phases:
        limit = TARGET_FAILOVER_SECONDS if phase == FAILOVER else TIMEOUT_SECONDS
        durations.add_absolute(phase, {name: run.seconds[phase] for name, run in runs.items()}, at_most=limit)
    return exit_status(cpu, durations)


class Run:
    """The nodes of one cluster, and the cost of each phase."""

    def __init__(self, nodes: list[Server]) -> None:
        self.nodes = nodes
        self.seconds: dict[str, float] = {}
        self.cpu_seconds: dict[str, float] = {}

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        used = self._used_seconds()
        began = time.monotonic()
        yield
        self.seconds[name] = time.monotonic() - began
        self.cpu_seconds[name] = self._used_seconds() - used

    def _used_seconds(self) -> float:
        return sum(own_cpu_seconds(node.pid) for node in self.nodes)


def measure(name: str, count: int) -> Run:
    with ExitStack() as stack:
        starts = [started(PROGRAMS[name].command, *CLUSTER_MODE, *NO_SYNC_DELAY) for _ in range(count)]
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            run = Run(list(pool.map(stack.enter_context, starts)))
        stack.callback(kill, list(run.nodes))  # stopping them one by one would cause failovers
        with run.phase("shoal create"):
            create(run.nodes)
        time.sleep(SETTLING_SECONDS)
        with run.phase(f"{IDLE_SECONDS} idle seconds"):
            time.sleep(IDLE_SECONDS)
        with run.phase(f"{MESSAGES:,} PUBLISH"):
            publish(run.nodes)
        with run.phase("CLUSTER SLOTS, SHARDS and NODES, 50 times"), connected(run.nodes[0].port) as client:
            send_all(client, [(b"CLUSTER", word) for word in (b"SLOTS", b"SHARDS", b"NODES")] * 50)
        fail_over(run)
    return run


def create(nodes: list[Server]) -> None:
    command = [sys.executable, "-m", "shoal.cli.main", "create", "--yes", "--replicas", "1"]
    subprocess.run(command + [f"{HOST}:{node.port}" for node in nodes], stdout=subprocess.DEVNULL, check=True)


def publish(nodes: list[Server]) -> None:
    with connected(nodes[0].port) as client:
        send_all(client, [(b"PUBLISH", b"news", bytes(100))] * MESSAGES)
    for node in nodes[1:]:
        poll(lambda node=node: f"publish_received:{MESSAGES}" in ask(node.port, "CLUSTER", "INFO"))


def fail_over(run: Run) -> None:
    replica = next(node for node in run.nodes if ask(node.port, "ROLE")[0] == "slave")
    primary_port = ask(replica.port, "ROLE")[2]
    primary = next(node for node in run.nodes if node.port == primary_port)
    run.nodes.remove(primary)
    with run.phase(FAILOVER):
        kill([primary])
        poll(lambda: ask(replica.port, "ROLE")[0] == "master")


def kill(nodes: list[Server]) -> None:
    for node in nodes:
        os.kill(node.pid, signal.SIGKILL)


def poll(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"no result within {TIMEOUT_SECONDS} seconds"
        time.sleep(0.02)


if __name__ == "__main__":
    sys.exit(main())
