"""`python -m tests.bench.vector_sets`: the CPU time, recall and memory of a vector set.

The vectors lie near a space of few dimensions, as embeddings do. One client has 16 commands in flight.
Memory is the growth of the resident set.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from statistics import median
from typing import Any

import hiredis
import numpy as np
import psutil

from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import Server, all_started, connected, read_reply

IN_FLIGHT, DIMENSIONS, LATENT_DIMENSIONS = 16, 384, 24
QUERIES, CHECKED_QUERIES = 320, 32


def embeddings(count: int, seed: int) -> list[bytes]:
    basis = np.random.default_rng(0).normal(size=(LATENT_DIMENSIONS, DIMENSIONS))
    rng = np.random.default_rng(seed)
    vectors = rng.normal(size=(count, LATENT_DIMENSIONS)) @ basis + rng.normal(size=(count, DIMENSIONS))
    return [vector.tobytes() for vector in vectors.astype("<f4")]


def run(server: Server, commands: Sequence[tuple[Any, ...]]) -> tuple[list[Any], float]:
    """The replies, and the CPU µs per command. That includes threads which have ended."""
    process, reader, replies = psutil.Process(server.pid), hiredis.Reader(), []
    before = sum(process.cpu_times()[:2])
    with connected(server.port) as connection:
        for start in range(0, len(commands), IN_FLIGHT):
            batch = commands[start : start + IN_FLIGHT]
            connection.sendall(b"".join(map(hiredis.pack_command, batch)))
            replies += [read_reply(connection, reader) for _ in batch]
    return replies, (sum(process.cpu_times()[:2]) - before) / len(commands) * 1e6


def measure(server: Server, elements: int) -> dict[str, float]:
    run(server, [("VADD", "imports", "FP32", vector, n) for n, vector in enumerate(embeddings(200, 3))])
    before = psutil.Process(server.pid).memory_info().rss
    _, add_us = run(
        server, [("VADD", "v", "FP32", each, n) for n, each in enumerate(embeddings(elements, 1))]
    )
    memory = (psutil.Process(server.pid).memory_info().rss - before) / elements
    queries = [("VSIM", "v", "FP32", vector) for vector in embeddings(QUERIES, 2)]
    found, _ = run(server, queries[:CHECKED_QUERIES])
    exact, _ = run(server, [(*query, "TRUTH") for query in queries[:CHECKED_QUERIES]])
    recall = sum(len({*some} & {*best}) for some, best in zip(found, exact, strict=True)) / CHECKED_QUERIES
    return {
        "VADD, CPU µs": add_us,
        "VSIM, CPU µs": median(run(server, queries)[1] for _ in range(5)),
        "Recall of the best 10, %": 10 * recall,
        "Bytes per element": memory,
    }


def main() -> int:
    parser = argument_parser(__doc__)
    parser.add_argument("--elements", type=int, default=100_000)
    options = parse_options(parser)
    with all_started(options.servers) as servers:
        figures = {name: measure(server, options.elements) for name, server in servers.items()}
    table = Table(f"{options.elements:,} vectors", options.servers, ",.0f")
    targets = {"VSIM, CPU µs": 2, "Bytes per element": 1.5}
    for row in figures[options.servers[0]]:
        table.add(row, {name: each[row] for name, each in figures.items()}, at_most=targets.get(row))
    return exit_status(table)


if __name__ == "__main__":
    sys.exit(main())
