"""Runs the same cases on several servers.

Each figure is the median of several rounds. The servers alternate, so that other load on the machine affects
them all. Most targets use CPU time per request, which is less sensitive to such load than latency.
"""

from __future__ import annotations

from argparse import ArgumentParser
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import median

from tests.bench.load import Case, Result, next_round, run
from tests.bench.servers import Server

IN_FLIGHT = (1, 16)
PIPELINED_FACTOR = 6
"""Pipelined requests are cheaper, so a round has this many times as many."""


@dataclass(frozen=True)
class Row:
    case: Case
    results: dict[str, list[Result]]

    @property
    def label(self) -> str:
        return f"{self.case.command}, {self.case.in_flight} in flight"

    def figures(self, field: str, statistic: Callable[[Iterable[float]], float] = median) -> dict[str, float]:
        """Summarize this field of `Result` over the rounds, by server."""
        return {
            name: statistic(getattr(result, field) for result in rounds)
            for name, rounds in self.results.items()
        }


def add_load_options(parser: ArgumentParser, requests: int | None) -> None:
    parser.add_argument("--requests", type=int, default=requests, help="per round, before any factor")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--in-flight", type=int, nargs="+", choices=IN_FLIGHT, default=IN_FLIGHT)


def request_count(without_pipelining: float, in_flight: int) -> int:
    return int(without_pipelining * (PIPELINED_FACTOR if in_flight > 1 else 1))


def compare(
    servers: Mapping[str, Server],
    cases: Sequence[Case],
    rounds: int,
    connect_options: Sequence[str] = (),
    *,
    subtracts_connections: bool = True,
) -> list[Row]:
    """Run the cases in order in every round. The servers take turns to go first."""
    rows = [Row(case, {name: [] for name in servers}) for case in cases]
    order = deque(servers)
    setup_us = dict.fromkeys(servers, 0.0)
    if subtracts_connections:
        setup_us = {name: connection_cost_us(server, connect_options) for name, server in servers.items()}
    for _ in range(rounds):
        for row in rows:
            send = next_round(row.case)
            for name in order:
                result = send(*servers[name])
                cpu_us = result.cpu_us - setup_us[name] / row.case.requests
                row.results[name].append(replace(result, cpu_us=cpu_us))
        order.rotate(-1)
    return rows


def connection_cost_us(server: Server, options: Sequence[str]) -> float:
    """The CPU time for opening and closing the connections of a run. It would distort a short round."""
    case = Case("PING", 1, 50, arguments=(*options, "PING"))  # one for each client
    return min(run(case, *server).cpu_us * case.requests for _ in range(3))
