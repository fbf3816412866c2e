"""`python -m tests.bench.single_shard`: a single shard beside Redis 8.8 with three Sentinels.

It times the way from `kill -9` of the primary to the first write that redis-py's Sentinel client gets
accepted. It counts the acknowledged writes that are lost when the primary's machine is cut off from the other
two. And it compares the primary's CPU time with that of a standalone primary with two replicas.

It needs permission to create network namespaces.
"""

from __future__ import annotations

import os
import sys
import time
from argparse import Namespace
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import redis

import shoal
from tests.bench.comparison import add_load_options, compare, request_count
from tests.bench.load import Case
from tests.bench.machines import Deployment, RedisWithSentinel, ShoalShard, build_network, cut_off
from tests.bench.report import argument_parser, parse_options
from tests.bench.servers import RANDOM_KEY, VALUE, Server, fill, info
from tests.processes.namespaces import ISOLATED
from tests.processes.nodes import ask, wait_until

DURABLE = "Shoal, durable mode"
DEPLOYMENTS: dict[str, Callable[[Path, ExitStack], Deployment]] = {
    DURABLE: partial(ShoalShard, durable_replicas=1),
    "Shoal": partial(ShoalShard, durable_replicas=0),
    "Redis 8.8 with Sentinel": RedisWithSentinel,
}
COMMANDS = {
    "GET": ("GET", RANDOM_KEY),
    "SET": ("SET", RANDOM_KEY, VALUE),
    "PUBLISH": ("PUBLISH", "channel", VALUE),
    "MGET of 3 slots": ("MGET", *[RANDOM_KEY] * 3),
    "MSET of 2 slots": ("MSET", *[RANDOM_KEY, VALUE] * 2),
}
KEYS = 10_000
PAUSE_SECONDS = 0.002
CUT_SECONDS = 4
MEDIAN_TARGET_SECONDS, CPU_TARGET = 0.5, 1.1


def main() -> int:
    parser = argument_parser(__doc__, servers=["shoal"], cases=["faults", "cpu"])
    parser.add_argument("--kills", type=int, default=5)
    parser.add_argument("--cuts", type=int, default=1)
    add_load_options(parser, requests=10_000)
    if os.environ.pop("SHOAL_ISOLATED", None) is None:
        command = [*ISOLATED, sys.executable, "-m", __spec__.name, *sys.argv[1:]]
        os.execvpe(command[0], command, {**os.environ, "SHOAL_ISOLATED": "1"})
    options = parse_options(parser)
    build_network()
    missed = [
        *(measure_faults(options) if "faults" in options.cases else ()),
        *(measure_cpu(options) if "cpu" in options.cases else ()),
    ]
    print("", *(f"missed: {text}" for text in missed), sep="\n")
    return int(bool(missed))


def measure_faults(options: Namespace) -> list[str]:
    missed = []
    print("\n| | Median failover | Slowest | Writes acknowledged around cuts | Lost |\n|---|--:|--:|--:|--:|")
    for title, deploy in DEPLOYMENTS.items():
        with TemporaryDirectory() as folder, ExitStack() as stack:
            deployment = deploy(Path(folder), stack)
            seconds = [kill_primary(deployment) for _ in range(options.kills)]
            counts = [cut_primary(deployment, f"cut:{number}") for number in range(options.cuts)]
        acknowledged, lost = sum(each[0] for each in counts), sum(each[1] for each in counts)
        print(
            f"| {title} | {median(seconds):.2f} s | {max(seconds):.2f} s | {acknowledged} | {lost} |",
            flush=True,
        )
        if title == DURABLE and (lost or median(seconds) >= MEDIAN_TARGET_SECONDS):
            missed.append(f"durable mode must lose nothing, and fail over within {MEDIAN_TARGET_SECONDS} s")
    return missed


def kill_primary(deployment: Deployment) -> float:
    """Return the seconds until the next accepted write."""
    primary, client = deployment.wait_until_whole(), deployment.client()
    while not is_accepted(client, "kills", 0):
        pass
    time.sleep(0.5)  # the nodes report their offsets
    killed = time.monotonic()
    deployment.servers[primary].kill()
    deployment.servers[primary].wait()
    while not is_accepted(client, "kills", 1):
        pass
    seconds = time.monotonic() - killed
    deployment.start(primary, deployment.sentinel.discover_master("mymaster")[0])
    return seconds


def cut_primary(deployment: Deployment, key: str) -> tuple[int, int]:
    """Return how many writes were acknowledged, and how many of them are missing after the cut has healed."""
    primary, client = deployment.wait_until_whole(), deployment.client()
    while not is_accepted(client, key, -1):
        pass
    acknowledged, numbers = set(), count()
    with cut_off(primary):
        until = time.monotonic() + CUT_SECONDS
        while time.monotonic() < until:
            if is_accepted(client, key, number := next(numbers)):
                acknowledged.add(number)
    deployment.wait_until_whole()
    return len(acknowledged), len(acknowledged - set(map(int, deployment.client().smembers(key))))


def is_accepted(client: redis.Redis, key: str, number: int) -> bool:
    time.sleep(PAUSE_SECONDS)
    with suppress(redis.ConnectionError, redis.TimeoutError):
        client.sadd(key, number)
        return True
    return False


def measure_cpu(options: Namespace) -> list[str]:
    cases = [
        Case(title, depth, request_count(options.requests, depth), arguments=("-r", str(KEYS), *command))
        for title, command in COMMANDS.items()
        for depth in options.in_flight
    ]
    with ExitStack() as stack:
        single = stack.enter_context(shoal.SingleShard(config={"cluster-node-timeout": 15_000})).primary
        plain, *replicas = (stack.enter_context(shoal.Server()).nodes[0] for _ in range(3))
        for replica in replicas:
            ask(replica.port, "REPLICAOF", plain.host, plain.port)
        wait_until(lambda: all(info(each.port)["master_link_status"] == "up" for each in replicas), "in sync")
        servers = {"plain": Server(plain.port, plain.pid), "single": Server(single.port, single.pid)}
        for server in servers.values():
            fill(server.port, range(KEYS))
        rows = compare(servers, cases, options.rounds)
    missed = []
    print("\n| CPU µs per request | Standalone primary | Single shard | Ratio |\n|---|--:|--:|--:|")
    for row in rows:
        plain_us, single_us = row.figures("cpu_us").values()
        print(f"| {row.label} | {plain_us:.2f} | {single_us:.2f} | {single_us / plain_us:.2f} |")
        if single_us > CPU_TARGET * plain_us:
            missed.append(f"{row.label}: ratio {single_us / plain_us:.2f}, target {CPU_TARGET}")
    return missed


if __name__ == "__main__":
    sys.exit(main())
