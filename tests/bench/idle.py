"""`python -m tests.bench.idle`: the CPU time that nodes take to form a cluster, and then to do nothing.

Half of the nodes are replicas. One node meets all the others, which learn of each other by gossip.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack

from tests.bench.load import cpu_seconds
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import CLUSTER_MODE, NO_SYNC_DELAY, Server, all_started, info
from tests.processes.nodes import HOST, ask

SLOTS = 16384
MAX_IDLE_PERCENT = 0.4
SETTLING_SECONDS = 5
POLL_SECONDS = 0.5
"""Each question costs CPU time too."""


def main() -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("--nodes", type=int, default=6)
    parser.add_argument("--seconds", type=float, default=20, help="how long the nodes are idle")
    options = parse_options(parser)
    joining, idle = {}, {}
    for name in options.servers:
        with ExitStack() as stack:
            starts = (all_started([name], *CLUSTER_MODE, *NO_SYNC_DELAY) for _ in range(options.nodes))
            nodes = [stack.enter_context(start)[name] for start in starts]
            before = used_seconds(nodes)
            join(nodes)
            joining[name] = (used_seconds(nodes) - before) * 1000
            add_replicas(nodes)
            time.sleep(SETTLING_SECONDS)
            before = used_seconds(nodes)
            time.sleep(options.seconds)
            idle[name] = (used_seconds(nodes) - before) / options.seconds * 100
    table = Table(f"Each of {options.nodes} nodes", options.servers)
    table.add("CPU ms until all know each other", joining)
    table.add_absolute("Percent of a core while idle", idle, at_most=MAX_IDLE_PERCENT)
    return exit_status(table)


def used_seconds(nodes: Sequence[Server]) -> float:
    return sum(cpu_seconds(node.pid) for node in nodes) / len(nodes)


def join(nodes: Sequence[Server]) -> None:
    primaries = nodes[::2]
    for index, node in enumerate(primaries):
        first, end = (SLOTS * each // len(primaries) for each in (index, index + 1))
        ask(node.port, "CLUSTER", "ADDSLOTSRANGE", first, end - 1)
        ask(node.port, "CLUSTER", "SET-CONFIG-EPOCH", index + 1)
    for node in nodes[1:]:
        ask(nodes[0].port, "CLUSTER", "MEET", HOST, node.port)
    for node in nodes:
        while not knows_all(node, len(nodes)):
            time.sleep(POLL_SECONDS)


def knows_all(node: Server, count: int) -> bool:
    lines = ask(node.port, "CLUSTER", "NODES").splitlines()
    members = [line for line in lines if " connected" in line and "handshake" not in line]
    return len(members) == count and "cluster_state:ok" in ask(node.port, "CLUSTER", "INFO")


def add_replicas(nodes: Sequence[Server]) -> None:
    for primary, replica in zip(nodes[::2], nodes[1::2], strict=False):
        ask(replica.port, "CLUSTER", "REPLICATE", ask(primary.port, "CLUSTER", "MYID"))
    for replica in nodes[1::2]:
        while info(replica.port, "replication")["master_link_status"] != "up":
            time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    sys.exit(main())
