"""`python -m tests.bench.hot_shard`: how well `shoal rebalance --by load` relieves a busy shard.

One client sends single commands at a steady rate. Most go to the first of three shards, and a shard's keys
follow Zipf's distribution. The result is the busiest process's CPU time, relative to the mean.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
import threading
import time
from argparse import ArgumentParser
from collections.abc import Sequence
from pathlib import Path
from random import Random
from statistics import mean

from shoal.cluster.slots import SLOT_COUNT, key_slot
from tests.bench.servers import PROGRAMS, SHOAL
from tests.processes.launcher import TOOL
from tests.processes.nodes import Node, connect, running_cluster

SERVERS = {"shoal": SHOAL, "valkey9": PROGRAMS["valkey9"].command}
DIRECTIVES = ("--cluster-slot-stats-enabled", "yes")
KEYS = 6000
SHARES = (0.8, 0.1, 0.1)
BURST = 20
PAUSE_SECONDS = 0.005
MEASURED_SECONDS = 6


def draw_keys(rng: Random) -> list[bytes]:
    by_shard: list[list[bytes]] = [[] for _ in SHARES]
    for key in (b"key:%d" % number for number in range(KEYS)):
        by_shard[key_slot(key) * len(SHARES) // SLOT_COUNT].append(key)
    drawn = []
    for keys, share in zip(by_shard, SHARES, strict=True):
        drawn += rng.choices(keys, [1 / rank for rank in range(1, len(keys) + 1)], k=int(share * 50_000))
    rng.shuffle(drawn)
    return drawn


def send_traffic(nodes: Sequence[Node], keys: Sequence[bytes], has_ended: threading.Event) -> None:
    """Send three GETs for each SET, and follow MOVED."""
    links = {node.port: connect(node.port) for node in nodes}
    ports = dict.fromkeys(keys, nodes[0].port)
    sent = 0
    while not has_ended.wait(PAUSE_SECONDS):
        for _ in range(BURST):
            sent += 1
            key = keys[sent % len(keys)]
            link = links[ports[key]]
            link.sendall(b"GET %s\r\n" % key if sent % 4 else b"SET %s value\r\n" % key)
            if (reply := link.recv(1000)).startswith(b"-MOVED"):
                ports[key] = int(reply.rpartition(b":")[2])
    for link in links.values():
        link.close()


def busiest_to_mean(nodes: Sequence[Node]) -> float:
    def read() -> list[float]:
        infos = (node.info("cpu") for node in nodes)
        return [float(info["used_cpu_user"]) + float(info["used_cpu_sys"]) for info in infos]

    time.sleep(2)  # the client learns the slot map
    before = read()
    time.sleep(MEASURED_SECONDS)
    used = [now - then for then, now in zip(before, read(), strict=True)]
    return max(used) / mean(used)


def measure(name: str) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        running_cluster(Path(folder), 3, 0, *DIRECTIVES, command=SERVERS[name]) as nodes,
    ):
        has_ended = threading.Event()
        client = threading.Thread(target=send_traffic, args=(nodes, draw_keys(Random(0)), has_ended))
        client.start()
        try:
            before = busiest_to_mean(nodes)
            command = [*TOOL, "rebalance", nodes[0].address, "--by", "load", "--json"]
            report = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)
            after = busiest_to_mean(nodes)
        finally:
            has_ended.set()
            client.join()
    print(f"{name:8} {before:6.2f} {after:6.2f} {report['moved_slots']:12}")


def main() -> None:
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--servers", nargs="+", choices=SERVERS, default=list(SERVERS))
    names = parser.parse_args().servers
    print("server   before  after  moved slots")
    for name in names:
        measure(name)


if __name__ == "__main__":
    main()
