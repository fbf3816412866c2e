"""`python -m tests.bench`: CPU time and throughput of GET, SET and INCR.

Each server is a cluster node with the default configuration. Fifty clients use random existing keys. With a
replica, only the primary's CPU time counts.
"""

from __future__ import annotations

import sys
from argparse import Namespace
from contextlib import ExitStack
from dataclasses import dataclass

from tests.bench.comparison import Row, add_load_options, compare, cpu_table, request_count
from tests.bench.load import Case
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import (
    CLUSTER_MODE,
    NO_SYNC_DELAY,
    RANDOM_KEY,
    VALUE,
    all_started,
    attach,
    clusters,
    fill,
    info,
)
from tests.processes.nodes import ask


@dataclass(frozen=True)
class Workload:
    title: str
    command: tuple[str, ...] = ("SET", RANDOM_KEY, VALUE)
    initial_value: str = VALUE
    directives: tuple[str, ...] = ()
    has_replica: bool = False
    pipelined_target: float = 0.9
    """The maximum CPU time per request, as a multiple of Redis's. Without pipelining, it is 1."""


WORKLOADS = {
    "GET": Workload("GET", ("GET", RANDOM_KEY)),
    "SET": Workload("SET"),
    "INCR": Workload("INCR", ("INCR", RANDOM_KEY), initial_value="0"),
    "SET_REPLICA": Workload(
        "SET with a replica", directives=NO_SYNC_DELAY, has_replica=True, pipelined_target=1
    ),
    "SET_AOF": Workload("SET with the AOF", directives=("--appendonly", "yes"), pipelined_target=1),
}


def main() -> int:
    parser = argument_parser(__doc__, cases=WORKLOADS)
    add_load_options(parser, requests=50_000)
    parser.add_argument("--keys", type=int, default=100_000)
    options = parse_options(parser)
    cpu, rows = cpu_table(options.servers), []
    for name in options.cases:
        for row in measure(WORKLOADS[name], options):
            target = WORKLOADS[name].pipelined_target if row.case.in_flight > 1 else 1
            cpu.add(row.label, row.medians("cpu_us"), at_most=target)
            rows.append(row)
    throughput = Table("Requests per second", options.servers, ",.0f")
    for row in rows:
        throughput.add(row.label, row.medians("throughput"), at_least=1 if row.case.in_flight > 1 else 0)
    return exit_status(cpu, throughput)


def measure(workload: Workload, options: Namespace) -> list[Row]:
    arguments = ("-r", str(options.keys), *workload.command)
    cases = [
        Case(workload.title, depth, request_count(options.requests, depth), arguments=arguments)
        for depth in options.in_flight
    ]
    with ExitStack() as stack:
        servers = stack.enter_context(clusters(options.servers, *workload.directives, save=True))
        if workload.has_replica:
            for name, replica in stack.enter_context(all_started(servers, *CLUSTER_MODE)).items():
                attach(replica.port, servers[name].port)
        for server in servers.values():
            fill(server.port, range(options.keys), workload.initial_value)
        rows = compare(servers, cases, options.rounds)
        for name, (port, _) in servers.items():
            assert ask(port, "DBSIZE") == options.keys, f"{name} has other keys than expected"
            replicas = int(info(port, "replication")["connected_slaves"])
            assert replicas == int(workload.has_replica), f"{name} lost its replica"
    return rows


if __name__ == "__main__":
    sys.exit(main())
