"""`python -m tests.bench.durable`: what durable mode costs.

Fifty clients send SETs to a primary with one replica, with and without `cluster-durable-replicas 1`.
"""

from __future__ import annotations

from contextlib import ExitStack

from tests.bench.comparison import add_load_options, compare, request_count
from tests.bench.load import Case
from tests.bench.report import argument_parser, parse_options
from tests.bench.servers import (
    CLUSTER_MODE,
    NO_SYNC_DELAY,
    RANDOM_KEY,
    VALUE,
    Server,
    all_started,
    attach,
    clusters,
    fill,
    info,
)
from tests.processes.nodes import wait_until

KEYS = 100_000
FIGURES = {
    "throughput": ("Requests per second", ",.0f"),
    "cpu_us": ("The primary's CPU µs per request", ".2f"),
}


def main() -> None:
    parser = argument_parser(__doc__, servers=["shoal"])
    add_load_options(parser, requests=30_000)
    options = parse_options(parser)
    arguments = ("-r", str(KEYS), "SET", RANDOM_KEY, VALUE)
    cases = [
        Case("SET", depth, request_count(options.requests, depth), arguments=arguments)
        for depth in options.in_flight
    ]
    for name in options.servers:
        with ExitStack() as stack:
            shards = {"default": start_shard(stack, name, 0), "durable": start_shard(stack, name, 1)}
            rows = compare(shards, cases, options.rounds)
        print("\n| SET | Default | Durable | Ratio |\n|---|--:|--:|--:|")
        for field, (title, form) in FIGURES.items():
            for row in rows:
                default, durable = row.medians(field).values()
                label = f"{title}, {row.case.in_flight} in flight"
                print(f"| {label} | {default:{form}} | {durable:{form}} | {durable / default:.2f} |")


def start_shard(stack: ExitStack, name: str, durable_replicas: int) -> Server:
    directives = (*NO_SYNC_DELAY, "--cluster-durable-replicas", str(durable_replicas))
    primary = stack.enter_context(clusters([name], *directives))[name]
    attach(stack.enter_context(all_started([name], *CLUSTER_MODE, *directives))[name].port, primary.port)
    wait_until(lambda: info(primary.port).get("durable_status", "ok") == "ok", "the shard accepts writes")
    fill(primary.port, range(KEYS))
    return primary


if __name__ == "__main__":
    main()
