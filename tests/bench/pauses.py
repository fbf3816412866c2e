"""`python -m tests.bench.pauses`: pauses caused by the cyclic garbage collector in a large dataset.

Compares a normal node with one that keeps Python's default thresholds. Both are filled with short lists,
because the collector traverses containers but not bytes. Then one client alternates GET with a push to a new
list. Python runs a full collection only after the old generation has grown by a quarter, so full collections
show up in the longest batch of the fill.
"""

from __future__ import annotations

import argparse
import socket
import sys
import tempfile
import time
from pathlib import Path

import hiredis

from tests.processes.nodes import HOST, SHOAL, Node, running_node

DEFAULT_COLLECTOR = (
    sys.executable,
    "-c",
    "import gc; from shoal.node.runtime import main, startup; startup.tune_collector = gc.enable;"
    " main.main()",
)
BATCH = 1000


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.pauses", description=__doc__.splitlines()[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--requests", type=int, default=100_000)
    options = parser.parse_args()
    for name, command in (("Shoal", SHOAL), ("Python's thresholds", DEFAULT_COLLECTOR)):
        with (
            tempfile.TemporaryDirectory() as directory,
            running_node(Path(directory), command=command) as node,
        ):
            batches = fill(node, options.keys)
            waits = sorted(measure(node, options.requests))
        p50, p999, worst = waits[len(waits) // 2], waits[len(waits) * 999 // 1000], waits[-1]
        print(
            f"{name:20} filled in {sum(batches):5.1f} s, longest batch {max(batches) * 1e3:.0f} ms"
            f"   GET p50 {p50 * 1e3:.3f} ms"
            f"   p99.9 {p999 * 1e3:.3f} ms   worst {worst * 1e3:.1f} ms",
            flush=True,
        )
    return 0


def fill(node: Node, keys: int) -> list[float]:
    """Create short lists. Returns the seconds that each batch took."""
    batches = []
    with socket.create_connection((HOST, node.port)) as client:
        reader = hiredis.Reader()
        for first in range(0, keys, BATCH):
            count = min(BATCH, keys - first)
            started = time.perf_counter()
            client.sendall(b"".join(b"RPUSH list:%d value\r\n" % i for i in range(first, first + count)))
            read(client, reader, count)
            batches.append(time.perf_counter() - started)
    return batches


def measure(node: Node, requests: int) -> list[float]:
    """The latency of each GET in seconds. A new list is created after each one."""
    waits = []
    with socket.create_connection((HOST, node.port)) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        reader = hiredis.Reader()
        for number in range(requests):
            started = time.perf_counter()
            client.sendall(b"GET key\r\n")
            read(client, reader, 1)
            waits.append(time.perf_counter() - started)
            client.sendall(b"RPUSH new:%d value\r\n" % number)
            read(client, reader, 1)
    return waits


def read(client: socket.socket, reader: hiredis.Reader, count: int) -> None:
    """Read `count` replies."""
    while count:
        if reader.gets() is not False:
            count -= 1
        else:
            data = client.recv(65536)
            if not data:
                raise ConnectionResetError("the node is gone")
            reader.feed(data)


if __name__ == "__main__":
    sys.exit(main())
