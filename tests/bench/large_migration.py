"""`python -m tests.bench.large_migration`: the latency of unrelated GETs while one large hash migrates."""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from tests.bench.migration_load import client, p99
from tests.bench.servers import connected, send_all
from tests.processes.migration.atomic import finish, start
from tests.processes.nodes import running_cluster
from tests.sim.nodes.cluster import tag_of

MAX_RATIO = 2


def main() -> int:
    """The hash moves away and back, so the client's node is first the source and then the target."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.large_migration", description=__doc__)
    parser.add_argument("--fields", type=int, default=1_000_000)
    fields = parser.parse_args().fields
    key, unrelated, ratios = tag_of(0).encode(), tag_of(1).encode(), []
    print("| Client's node | Seconds | p99 before, µs | p99 during, µs | Ratio | Maximum, ms |")
    print("|---|--:|--:|--:|--:|--:|")
    with tempfile.TemporaryDirectory() as folder, running_cluster(Path(folder), 3) as (near, far, _):
        near.ask("SET", unrelated, "value")
        with connected(near.port) as connection:
            send_all(connection, ((b"HSET", key, b"field:%d" % n, b"%d" % n) for n in range(fields)))
        for role, source, target in (("source", near, far), ("target", far, near)):
            with client(near.port, [(b"GET", unrelated)]) as idle:
                time.sleep(2)
            with client(near.port, [(b"GET", unrelated)]) as busy:
                start(source, target, 0, 0)
                finish(source, target)
            assert target.ask("HLEN", key) == fields and not busy.errors
            before, during = 1e6 * p99(idle.seconds), 1e6 * p99(busy.seconds)
            ratios.append(during / before)
            seconds, most = sum(busy.seconds), 1000 * max(busy.seconds)
            print(f"| {role} | {seconds:.1f} | {before:.0f} | {during:.0f} | {ratios[-1]:.2f} | {most:.1f} |")
    return int(max(ratios) > MAX_RATIO)


if __name__ == "__main__":
    sys.exit(main())
