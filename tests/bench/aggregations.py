"""`python -m tests.bench.aggregations`: the CPU time of FT.AGGREGATE, as multiples of Redis's.

Each query matches all documents. `city` and `price` are SORTABLE, and `kind` must be read from the documents.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterator
from math import inf
from random import Random

from tests.bench.search import Command, race

SCHEMA = "city TAG SORTABLE kind TAG price NUMERIC SORTABLE"
CASES = {
    "GROUPBY with COUNT": "GROUPBY 1 @city REDUCE COUNT 0",
    "GROUPBY with AVG": "GROUPBY 1 @city REDUCE AVG 1 @price",
    "GROUPBY, not SORTABLE": "GROUPBY 1 @kind REDUCE COUNT 0",
    "Top 10 by a number": "SORTBY 2 @price DESC MAX 10",
    "Top 10 by a number, with LOAD": "SORTBY 2 @price DESC MAX 10 LOAD 2 @kind @note",
    "FILTER and APPLY": "FILTER @price>50 APPLY @price*1.2 AS gross GROUPBY 0 REDUCE SUM 1 @gross",
}
FIRST_PAGE = "LOAD 2 @city @note WITHCURSOR COUNT 100 MAXIDLE 1"


def documents(count: int) -> Iterator[Command]:
    rng = Random(1)
    for key in range(count):
        fields = f"city City{rng.randrange(50)} kind k{rng.randrange(20)} price {rng.randrange(10_000) / 100}"
        yield f"HSET doc:{key} {fields} note n{key}".encode().split()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--queries", type=int, default=20)
    options, misses = parser.parse_args(), list[str]()
    print("| Case | Shoal | Redis 8.8 | Ratio |\n|---|--:|--:|--:|")
    with race(misses) as contest:
        contest.send(f"FT.CREATE i SCHEMA {SCHEMA}")
        contest.writes("HSET", lambda: documents(options.documents), options.documents)
        for name, stages in CASES.items():
            contest.queries(name, [f"FT.AGGREGATE i * TIMEOUT 0 {stages}".encode().split()] * options.queries)
        first_pages = [f"FT.AGGREGATE i * {FIRST_PAGE}".encode().split()] * options.queries
        seconds, _ = contest.timed(first_pages)
        contest.report("A cursor's first page", [each * 1e6 / options.queries for each in seconds], "µs", inf)
    if misses:
        print("\nMissed targets:", "; ".join(misses))
    return bool(misses)


if __name__ == "__main__":
    sys.exit(main())
