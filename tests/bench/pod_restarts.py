"""Restarts the six pods of deploy/kubernetes while clients write, and checks that no write is lost.

Each round restarts all pods at once. The rounds alternate between SIGKILL and SIGTERM, and every third hands
out the old addresses in another order. Names lead to the old addresses until all pods run again. The time is
from the signal until all pods are ready and connected to each other, and every shard confirms writes.

With deploy/self-managing, there is no Job, and at the end a primary and a replica lose their volumes.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from random import Random
from signal import SIGKILL, SIGTERM, Signals
from tempfile import TemporaryDirectory
from threading import Thread

from redis.exceptions import MovedError, RedisError

from tests.processes.namespaces import ISOLATED
from tests.processes.nodes import wait_until
from tests.processes.pods import SELF_MANAGING, SUBNET, Pod, Pods, connect, overlay_resources, resources

ONE_KEY_PER_SHARD = ("a", "b", "c")


class Writer(Thread):
    """Adds numbers to one set, and records those that WAIT 1 confirms."""

    def __init__(self, key: str, pods: Pods, rate: int) -> None:
        super().__init__(daemon=True)
        self.key, self._pause = key, 1 / rate
        self.confirmed: list[str] = []
        self._numbers = map(str, itertools.count())
        self._seeds = itertools.cycle([pod.hostname for pod in pods.all])

    def run(self) -> None:
        host = next(self._seeds)
        while True:
            try:
                self._write_to(host)
            except MovedError as moved:
                host = moved.host
            except RedisError:
                host = next(self._seeds)
            time.sleep(0.05)

    def _write_to(self, host: str) -> None:
        connection = connect(host, timeout=2)
        try:
            for number in self._numbers:
                connection.send_command("SADD", self.key, number)
                connection.read_response()
                connection.send_command("WAIT", 1, 500)
                if connection.read_response():
                    self.confirmed.append(number)
                time.sleep(self._pause)
        finally:
            connection.disconnect()


def start(pods: Pods, addresses: dict[Pod, str]) -> None:
    for pod, ip in addresses.items():
        pod.start(ip)
    wait_until(lambda: all(pod.passes("livenessProbe") for pod in addresses), "the pods run")
    pods.publish_names()


def is_whole(pods: Pods) -> bool:
    """Whether every pod is ready and is connected to every pod, under its current address and its name."""
    if not all(pod.passes("readinessProbe") for pod in pods.all):
        return False
    expected = {f"{pod.ip}:6379@16379,{pod.hostname}" for pod in pods.all}
    for pod in pods.all:
        lines = [line.split() for line in pod.ask("CLUSTER", "NODES").splitlines()]
        reached = {line[1] for line in lines if line[7] == "connected" and "fail" not in line[2]}
        if reached != expected or "cluster_state:ok" not in pod.ask("CLUSTER", "INFO"):
            return False
        if len(lines) > len(pods.all) or sum("slave" in line[2] for line in lines) < len(pods.all) // 2:
            return False
    return True


def wait_for_service(pods: Pods, writers: list[Writer]) -> None:
    wait_until(lambda: is_whole(pods), "the cluster is whole")
    before = {writer: len(writer.confirmed) for writer in writers}
    wait_until(lambda: all(len(w.confirmed) > before[w] + 10 for w in writers), "all shards confirm writes")


def check_writes(pods: Pods, writers: list[Writer]) -> None:
    for writer in writers:
        lost = set(writer.confirmed)
        for pod in pods.all:
            with suppress(MovedError):
                lost -= set(pod.ask("SMEMBERS", writer.key))
        assert not lost, f"the set {writer.key} has lost {sorted(lost)}"


def restart(
    pods: Pods, writers: list[Writer], addresses: dict[Pod, str], signal: Signals, *, wipes: bool = False
) -> str:
    started = time.monotonic()
    for pod in addresses:
        pod.process.send_signal(signal)
    for pod in addresses:
        assert pod.remove() == (0 if signal is SIGTERM else -signal)
        if wipes:
            pod.lose_volume()
    start(pods, addresses)
    startup = time.monotonic() - started
    wait_for_service(pods, writers)
    seconds = time.monotonic() - started
    check_writes(pods, writers)
    confirmed = sum(len(writer.confirmed) for writer in writers)
    return f"{seconds:.1f} s ({startup:.1f} s until the pods ran), none of {confirmed} confirmed writes lost"


def run(pods: Pods, options: argparse.Namespace) -> Iterator[str]:
    unused = itertools.cycle(f"{SUBNET}.{number}" for number in range(2, 255))
    start(pods, {pod: next(unused) for pod in pods.all})
    pods.run_job()
    writers = [Writer(key, pods, options.rate) for key in ONE_KEY_PER_SHARD]
    for writer in writers:
        writer.start()
    wait_for_service(pods, writers)
    for number in range(1, options.rounds + 1):
        signal, kind = SIGKILL if number % 2 else SIGTERM, "new" if number % 3 else "swapped"
        addresses = [next(unused) if kind == "new" else pod.ip for pod in pods.all]
        Random(number).shuffle(addresses)
        result = restart(pods, writers, dict(zip(pods.all, addresses, strict=True)), signal)
        yield f"round {number}, {signal.name}, {kind} addresses: {result}"
    if options.self_managing == "later":
        pods.apply(overlay_resources(SELF_MANAGING))
    for pod in pods.all[: options.one_by_one]:
        role = pod.ask("ROLE")[0]
        yield f"{pod.name} ({role}) alone: {restart(pods, writers, {pod: next(unused)}, SIGTERM)}"
        assert pod.ask("ROLE")[0] == "slave"
    for role in ("master", "slave") if options.self_managing else ():
        pod = next(pod for pod in pods.all if pod.ask("ROLE")[0] == role)
        result = restart(pods, writers, {pod: next(unused)}, SIGKILL, wipes=True)
        yield f"{pod.name} ({role}) without its volume: {result}"
    for pod in pods.all:
        assert all(json.loads(line)["message"] for line in pod.log.splitlines())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--one-by-one", type=int, default=6, help="then restart this many pods in turn")
    parser.add_argument("--rate", type=int, default=100, help="the most writes per second and shard")
    parser.add_argument(
        "--self-managing",
        choices=("first", "later"),
        help="use deploy/self-managing from the start, or change to it as the pods restart in turn",
    )
    options = parser.parse_args()
    if os.environ.pop("SHOAL_ISOLATED", None) is None:
        command = [*ISOLATED, sys.executable, "-m", __spec__.name, *sys.argv[1:]]
        os.execvpe(command[0], command, {**os.environ, "SHOAL_ISOLATED": "1"})
    with TemporaryDirectory() as directory:
        is_new = options.self_managing == "first"
        pods = Pods(Path(directory), overlay_resources(SELF_MANAGING) if is_new else resources())
        try:
            for line in run(pods, options):
                print(line, flush=True)
        except BaseException:
            for log in sorted(Path(directory).glob("*/log")):
                print(log, *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
            raise


if __name__ == "__main__":
    main()
