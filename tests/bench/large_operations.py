"""`python -m tests.bench.large_operations`: how long the operations on a large local cluster take.

`shoal up` forms the cluster, with one replica per shard. A client writes during the migrations and failovers.
The run fails if a command does, if a node fails over without a fault, or if a replicated write is lost.
For pure Python, set SHOAL_PURE=1.
"""

from __future__ import annotations

import argparse
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from tempfile import TemporaryDirectory
from threading import Event
from urllib.request import urlopen

import redis
from redis.exceptions import RedisClusterException, RedisError

from tests.bench.large_cluster import poll
from tests.bench.servers import info
from tests.processes.fleet import SECRET
from tests.processes.launcher import TOOL
from tests.processes.nodes import HOST, ask

KEYS = 20_000
MOVED_SLOTS = 100
TIMEOUT_SECONDS = 300


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.large_operations", description=__doc__)
    parser.add_argument("--nodes", type=int, default=100)
    parser.add_argument("--port", type=int, default=8100, help="of the first node")
    parser.add_argument(
        "--all-features", action="store_true", help="a layout, durable mode, shared state and plain ports"
    )
    options = parser.parse_args()
    shards = options.nodes // 2
    settings = ["--primaries", shards, "--replicas", 1, "--port", options.port, "--node-timeout", 15_000]
    if options.all_features:
        settings += ["--durable", "--plain", "--plain-port", options.port - 1000]
        settings += ["--", "--cluster-layout", shards, 1, "--cluster-shared-state", "yes"]
        settings += ["--cluster-secret", SECRET]
    else:
        settings += ["--", "--appendonly", "no", "--save", "3600 1"]
    print(f"| {options.nodes} nodes | Seconds |\n|---|--:|")
    with TemporaryDirectory() as folder:
        try:
            with timed("shoal up"):
                shoal("up", "--detach", "--dir", folder, *settings)
            operate(range(options.port, options.port + 2 * shards), folder)
        finally:
            shoal("down", "--delete", "--dir", folder)
    return 0


def operate(ports: range, folder: str) -> None:
    seed = f"{HOST}:{ports[0]}"
    primaries = ports[: len(ports) // 2]
    keys = [f"key:{number}" for number in range(KEYS)]
    with redis.RedisCluster(HOST, ports[0]) as client:
        client.mset_nonatomic({key: key for key in keys})
    for command in ("check", "why"):
        with timed(f"shoal {command}"):
            shoal(command, seed)
    with timed("shoal dashboard shows all nodes"):
        open_dashboard(seed, ports)
    with writing(ports[0], keys):
        source, target = (ask(port, "CLUSTER", "MYID") for port in primaries[:2])
        with timed(f"shoal reshard, {MOVED_SLOTS} slots"):
            shoal("reshard", seed, "--from", source, "--to", target, "--slots", MOVED_SLOTS, "--yes")
        with timed("shoal rebalance"):
            shoal("rebalance", seed, "--yes")
        replace("A primary is killed and replaced", primaries[2:3])
        time.sleep(5)
        victims = primaries[-(len(primaries) // 3) :]
        replace(f"{len(victims)} more are killed at once, and all are replaced", victims)
    assert all(map(is_primary, set(primaries) - {primaries[2], *victims})), "a healthy primary was replaced"
    with timed("shoal down"):
        shoal("down", "--dir", folder)
    with timed("shoal up restarts all nodes"):
        shoal("up", "--detach", "--dir", folder)
    with redis.RedisCluster(HOST, ports[0], decode_responses=True) as client:
        assert client.mget_nonatomic(keys) == keys, "writes were lost"
    print(f"\nAll {len(keys):,} keys are there, of which {len(keys) - KEYS:,} were written meanwhile.")


@contextmanager
def timed(label: str) -> Iterator[None]:
    began = time.monotonic()
    yield
    print(f"| {label} | {time.monotonic() - began:.1f} |", flush=True)


def shoal(*arguments: object) -> None:
    command = [*TOOL, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr


def open_dashboard(seed: str, ports: range) -> None:
    def shows_all() -> bool:
        with urlopen(f"{url}state") as response:
            state = response.read().decode()
        return all(f"{HOST}:{port}" in state for port in ports)

    with subprocess.Popen([*TOOL, "dashboard", seed, "--port", "0"], stdout=subprocess.PIPE) as dashboard:
        try:
            url = re.search(r"http://\S+", dashboard.stdout.readline().decode())[0]
            poll(shows_all)
        finally:
            dashboard.terminate()


@contextmanager
def writing(port: int, keys: list[str]) -> Iterator[None]:
    """Write new keys during the block, and add those that a replica has acknowledged to `keys`."""
    stop = Event()

    def write() -> None:
        with redis.RedisCluster(HOST, port, socket_timeout=5) as client:
            for number in count():
                if stop.wait(0.002):
                    return
                key = f"written:{number}"
                with suppress(RedisError, RedisClusterException):
                    client.set(key, key)
                    if client.wait(1, 100, target_nodes=client.get_node_from_key(key)):
                        keys.append(key)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()


def replace(label: str, primaries: range) -> None:
    """Kill these primaries, and wait until their replicas have taken over."""
    replicas = [int(ask(port, "ROLE")[2][0][1]) for port in primaries]
    pids = [int(info(port, "server")["process_id"]) for port in primaries]
    with timed(label):
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for port in replicas:
            poll(lambda port=port: is_primary(port))


def is_primary(port: int) -> bool:
    return ask(port, "ROLE")[0] == "master"


if __name__ == "__main__":
    sys.exit(main())
