"""`python -m tests.bench.json`: the CPU time and memory of JSON documents, compared with Redis."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from random import Random

import psutil

from tests.bench.load import Case, run
from tests.bench.report import Table, argument_parser, exit_status, parse_options
from tests.bench.servers import RANDOM_KEY, Server, all_started_with_modules, connected, send_all

KEYS, ROUNDS = 1000, 3
TARGET = 1.5


def customer(rng: Random, orders: int = 5) -> object:
    number = rng.randrange(10**6)
    return {
        "id": number,
        "name": f"Customer {number}",
        "email": f"customer{number}@example.com",
        "active": True,
        "tags": ["new", "mobile", "newsletter"],
        "address": {"city": "London", "zip": f"N{number % 20} {number % 999}", "geo": [51.5, -0.12]},
        "orders": [
            {
                "id": rng.randrange(10**6),
                "total": rng.randrange(10**4) / 100,
                "sku": f"sku-{rng.randrange(999)}",
            }
            for _ in range(orders)
        ],
        "score": 12.5,
    }


def passage(rng: Random) -> object:
    return {"text": rng.randbytes(200).hex(), "embedding": [rng.gauss(0, 0.05) for _ in range(384)]}


SMALL, LARGE = (json.dumps(customer(Random(0), orders)) for orders in (5, 200))
COMMANDS = {
    "JSON.GET, 400 bytes": (SMALL, "JSON.GET", RANDOM_KEY),
    "JSON.GET of a member": (SMALL, "JSON.GET", RANDOM_KEY, "$.address.city"),
    "JSON.SET, 400 bytes": (SMALL, "JSON.SET", RANDOM_KEY, "$", SMALL),
    "JSON.SET of a member": (SMALL, "JSON.SET", RANDOM_KEY, "$.score", "13.5"),
    "JSON.GET, 9 KB": (LARGE, "JSON.GET", RANDOM_KEY, "$"),
    "JSON.GET of a member, 9 KB": (LARGE, "JSON.GET", RANDOM_KEY, "$.orders[150].total"),
    "JSON.SET, 9 KB": (LARGE, "JSON.SET", RANDOM_KEY, "$", LARGE),
    "JSON.SET of a member, 9 KB": (LARGE, "JSON.SET", RANDOM_KEY, "$.orders[150].total", "13.5"),
}
WITHOUT_TARGET = {
    "JSON.GET with a filter": (SMALL, "JSON.GET", RANDOM_KEY, "$.orders[?(@.total>50)].id"),
    "JSON.GET with `..`": (SMALL, "JSON.GET", RANDOM_KEY, "$..sku"),
    "JSON.NUMINCRBY": (SMALL, "JSON.NUMINCRBY", RANDOM_KEY, "$.score", "1"),
    "JSON.ARRAPPEND": (SMALL, "JSON.ARRAPPEND", RANDOM_KEY, "$.tags", '"tag"'),
    "JSON.MERGE": (SMALL, "JSON.MERGE", RANDOM_KEY, "$", '{"active": false}'),
}
SHAPES: dict[str, tuple[int, Callable[[Random], object]]] = {
    "one member": (100_000, lambda rng: {"count": rng.randrange(100)}),
    "400 bytes": (20_000, customer),
    "9 KB": (1000, lambda rng: customer(rng, 200)),
    "an embedding": (1500, passage),
    "10,000 integers": (100, lambda rng: [rng.randrange(10**6) for _ in range(10_000)]),
    "10,000 members": (20, lambda rng: {f"user:{rng.randrange(10**9)}": 45 for _ in range(10_000)}),
}


def main() -> int:
    parser = argument_parser(__doc__, cases=("cpu", "memory"))
    parser.add_argument("--requests", type=int, default=40_000)
    options = parse_options(parser)
    tables = []
    if "cpu" in options.cases:
        tables.append(cpu_times(options.servers, options.requests))
    if "memory" in options.cases:
        tables.append(memory(options.servers))
    return exit_status(*tables)


def store(server: Server, texts: list[str], first: int = 0) -> None:
    with connected(server.port) as connection:
        numbered = enumerate(texts, first)
        send_all(connection, ((b"JSON.SET", b"key:%012d" % n, b"$", text.encode()) for n, text in numbered))


def cpu_times(names: list[str], requests: int) -> Table:
    table = Table("CPU microseconds, 16 in flight", names)
    with all_started_with_modules(names) as servers:
        for label, (text, *command) in (COMMANDS | WITHOUT_TARGET).items():
            is_slow = label.endswith(", 9 KB") and "member" not in label
            count = requests // (20 if is_slow else 1 if label in COMMANDS else 4)
            case = Case(label, 16, count, arguments=("-r", str(KEYS), *command))
            for server in servers.values():
                store(server, [text] * KEYS)
            rounds = [
                {name: run(case, *server).cpu_us for name, server in servers.items()} for _ in range(ROUNDS)
            ]
            figures = {name: min(each[name] for each in rounds) for name in names}
            table.add(label, figures, at_most=TARGET if label in COMMANDS else None)
    return table


def memory(names: list[str]) -> Table:
    """The growth of the resident size, after a first tenth has paid for code and buffers."""
    table = Table("Resident bytes per document", names, ",.0f")
    rng, first = Random(1), 0
    with all_started_with_modules(names) as servers:
        for label, (count, make) in SHAPES.items():
            texts, figures = [json.dumps(make(rng)) for _ in range(count + count // 10)], {}
            for name, server in servers.items():
                store(server, texts[count:], first + count)
                before = psutil.Process(server.pid).memory_info().rss
                store(server, texts[:count], first)
                figures[name] = (psutil.Process(server.pid).memory_info().rss - before) / count
            first += len(texts)
            table.add(label, figures, at_most=TARGET)
    return table


if __name__ == "__main__":
    sys.exit(main())
