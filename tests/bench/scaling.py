"""`python -m tests.bench.scaling`: the cost of a GET as the dataset and the number of connections grow.

Each server is a cluster node. The table for keys uses pipelines, because system calls would hide the cost of
a lookup.
"""

from __future__ import annotations

import resource
import subprocess
import time
from argparse import Namespace
from collections.abc import Mapping
from pathlib import Path
from statistics import median

from tests.bench.load import Case
from tests.bench.plot import Chart, render
from tests.bench.report import Table, argument_parser, parse_options
from tests.bench.servers import RANDOM_KEY, Server, clusters, fill, info
from tests.processes.nodes import wait_until

KEYS_FOR_CONNECTIONS = 100_000
ENDLESS = 2_000_000_000


def main() -> None:
    parser = argument_parser(__doc__, servers=("shoal", "pure", "redis88"))
    parser.add_argument("--keys", type=int, nargs="+", default=[10_000, 1_000_000, 5_000_000])
    parser.add_argument("--connections", type=int, nargs="+", default=[1, 50, 500, 5000])
    parser.add_argument("--seconds", type=float, default=0.4, help="the length of a round")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--plot", type=Path, help="write an SVG image to this file")
    options = parse_options(parser)
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    charts = [by_keys(options), by_connections(options)]
    for chart in charts:
        table = Table(f"{chart.title}, by {chart.axis}", options.servers)
        for size, figures in chart.points.items():
            table.add(f"{size:,}", figures)
    if options.plot:
        options.plot.write_text(render(charts), encoding="utf-8")


def by_keys(options: Namespace) -> Chart:
    points = {}
    with clusters(options.servers) as servers:
        for keys in sorted(options.keys):
            for server in servers.values():
                fill(server.port, range(max(points, default=0), keys))
            points[keys] = measure(servers, endless_gets(keys, in_flight=16, clients=50), options)
    return Chart("CPU µs per GET, 16 in flight", "keys", points)


def by_connections(options: Namespace) -> Chart:
    with clusters(options.servers) as servers:
        for server in servers.values():
            fill(server.port, range(KEYS_FOR_CONNECTIONS))
        points = {
            count: measure(servers, endless_gets(KEYS_FOR_CONNECTIONS, in_flight=1, clients=count), options)
            for count in sorted(options.connections)
        }
    return Chart("CPU µs per GET, 1 in flight", "connections", points)


def endless_gets(keys: int, in_flight: int, clients: int) -> Case:
    return Case("GET", in_flight, ENDLESS, clients, ("-r", str(keys), "GET", RANDOM_KEY))


def measure(servers: Mapping[str, Server], case: Case, options: Namespace) -> dict[str, float]:
    rounds = [
        {name: steady_cpu_us(server, case, options.seconds) for name, server in servers.items()}
        for _ in range(options.rounds)
    ]
    return {name: median(figures[name] for figures in rounds) for name in servers}


def steady_cpu_us(server: Server, case: Case, seconds: float) -> float:
    """The CPU time per request, without the cost of opening and closing the connections."""

    def other_clients() -> int:
        return int(info(server.port, "clients")["connected_clients"]) - 1

    def sample() -> tuple[int, float]:
        """One INFO reports both figures, so that no request runs between them."""
        fields = info(server.port, "stats", "cpu")
        return int(fields["keyspace_hits"]), float(fields["used_cpu_sys"]) + float(fields["used_cpu_user"])

    with subprocess.Popen(case.command_line(server.port), stdout=subprocess.DEVNULL) as load:
        try:
            wait_until(lambda: load.poll() is not None or other_clients() >= case.clients, "all connected")
            hits_before, cpu_before = sample()
            time.sleep(seconds)
            hits_after, cpu_after = sample()
            assert load.poll() is None, "redis-benchmark failed"
        finally:
            load.kill()
    wait_until(lambda: other_clients() == 0, "all disconnected")
    return (cpu_after - cpu_before) / (hits_after - hits_before) * 1e6


if __name__ == "__main__":
    main()
