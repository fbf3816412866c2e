"""`python -m tests.bench.tls`: CPU time of SET over TLS 1.3.

Each server is a cluster node. Fifty clients use random existing keys. The handshakes do not count.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

from tests.bench.comparison import add_load_options, compare, cpu_table, request_count
from tests.bench.load import Case
from tests.bench.report import argument_parser, exit_status, parse_options
from tests.bench.servers import RANDOM_KEY, VALUE, Server, clusters, fill
from tests.certificates import Authority
from tests.ports import free_port
from tests.processes.nodes import ask

TARGET = 1.5


def main() -> int:
    parser = argument_parser(__doc__)
    add_load_options(parser, requests=50_000)
    parser.add_argument("--keys", type=int, default=100_000)
    options = parse_options(parser)
    with tempfile.TemporaryDirectory() as folder:
        authority = Authority(Path(folder))
        arguments = (*authority.options, "-r", str(options.keys), "SET", RANDOM_KEY, VALUE)
        cases = [
            Case("SET over TLS", depth, request_count(options.requests, depth), arguments=arguments)
            for depth in options.in_flight
        ]
        with clusters(options.servers, *authority.directives) as plain:
            servers = {name: Server(free_port(), server.pid) for name, server in plain.items()}
            for name, server in plain.items():
                fill(server.port, range(options.keys))
                ask(server.port, "CONFIG", "SET", "tls-port", servers[name].port)
            rows = compare(servers, cases, options.rounds, connect_options=authority.options)
    table = cpu_table(options.servers)
    for row in rows:
        table.add(row.label, row.medians("cpu_us"), at_most=TARGET)
    return exit_status(table)


if __name__ == "__main__":
    sys.exit(main())
