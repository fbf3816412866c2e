"""`python -m tests.bench.saving`: saving, loading and syncing a million keys, and the effect on clients.

The first table compares SAVE, startup from the snapshot and a full sync with redis-server.

The second has 50 clients SET random keys: alone, during BGSAVE and during a full sync. It shows their
latency, the longest turn in wall time and in CPU time, and the peak resident memory. The backlog is listed
separately, because it grows with the load and not with the snapshot. A replica would normally run on another
machine, so it is a redis-server at idle priority. One more row uses a Shoal replica.

Finally redis-server loads the snapshot. Its digest must match the dataset at the start of BGSAVE.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from shutil import copy
from statistics import median

from tests.bench.load import Case, run
from tests.bench.memory import connected, send_all
from tests.bench.servers import REDIS, SHOAL, started
from tests.processes.nodes import ask, wait_until

TIMEOUT_SECONDS = 300.0
SAMPLE_SECONDS, POLL_SECONDS = 0.25, 0.02
DEBUG = ("--enable-debug-command", "yes")
NO_SYNC_DELAY = ("--repl-diskless-sync-delay", "0")
P99_TARGET, STEP_TARGET_MS, MEMORY_TARGET = 2.0, 10.0, 1.10
BGSAVE, SYNC, SYNC_TO_SHOAL = "BGSAVE", "full synchronisation", "the same, of a Shoal node on the same cores"
CHECKED = (BGSAVE, SYNC)


def main() -> int:
    """Print both tables; exit status 1 if a target is missed."""
    parser = argparse.ArgumentParser(prog="python -m tests.bench.saving")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--under-load", action="store_true", help="the second table only")
    options = parser.parse_args()
    if not options.under_load:
        print_speeds(options.keys)
    return int(not under_load(options.keys))


def print_speeds(keys: int) -> None:
    """Print the first table."""
    ours, theirs = speeds(SHOAL, keys), speeds(REDIS, keys)
    print(f"| {keys:,} keys | Shoal s | Redis s | ratio |\n|---|---|---|---|")
    for what in ours:
        ratio = ours[what] / theirs[what]
        print(f"| {what} | {ours[what]:.2f} | {theirs[what]:.2f} | {ratio:.2f} |", flush=True)


def fill(port: int, keys: int) -> None:
    """Create the keys that redis-benchmark picks from, with values of ten bytes."""
    with connected(port) as connection:
        send_all(connection, ([b"SET", b"key:%012d" % n, b"value:%04d" % (n % 10000)] for n in range(keys)))


def speeds(server: tuple[str, ...], keys: int) -> dict[str, float]:
    """The seconds for SAVE, startup and a full sync."""
    with tempfile.TemporaryDirectory() as folder, started(server, *NO_SYNC_DELAY) as (port, _):
        fill(port, keys)
        taken = {"SAVE": timed(lambda: ask(port, "SAVE"))}
        copy(Path(ask(port, "CONFIG", "GET", "dir")[1]) / "dump.rdb", folder)
        began = time.monotonic()
        with started(server, "--dir", folder) as (loaded, _):
            wait_until(lambda: ask(loaded, "DBSIZE") == keys, "loaded", TIMEOUT_SECONDS)
            taken["start from the file"] = time.monotonic() - began
        with started(server) as (replica, _):
            ask(replica, "REPLICAOF", "127.0.0.1", port)
            taken["full synchronisation"] = timed(lambda: wait_until_synced(replica))
            assert ask(replica, "DBSIZE") == keys
    return taken


def timed(action: Callable[[], object]) -> float:
    """The duration of `action` in seconds."""
    began = time.monotonic()
    action()
    return time.monotonic() - began


def wait_until_synced(replica: int, load: Load | None = None) -> None:
    """Wait for the end of a full sync, sampling the primary's backlog meanwhile."""
    while "master_link_status:up" not in ask(replica, "INFO", "replication"):
        if load is not None:
            load.sample_backlog()
        time.sleep(SAMPLE_SECONDS if load is not None else POLL_SECONDS)


# --- under load ----------------------------------------------------------------------------------------


@dataclass
class Load:
    """Fifty clients that SET random keys, in chunks of `requests`, until stopped."""

    port: int
    pid: int
    keys: int
    requests: int = 10_000
    chunks: list[tuple[float, float]] = field(default_factory=list)
    """The start time of each chunk and its p99 latency in milliseconds."""
    resident: list[tuple[float, float]] = field(default_factory=list)
    """Samples of (time, resident megabytes)."""
    backlog: list[tuple[float, float]] = field(default_factory=list)
    """Samples of (time, backlog megabytes)."""

    @contextmanager
    def running(self) -> Iterator[Load]:
        stop = threading.Event()
        threads = [threading.Thread(target=work, args=(stop,)) for work in (self._send, self._sample_memory)]
        for thread in threads:
            thread.start()
        try:
            yield self
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def _send(self, stop: threading.Event) -> None:
        arguments = ("-r", str(self.keys), "-d", "10", "-t", "set")
        while not stop.is_set():
            began = time.monotonic()
            result = run(Case("SET", 1, self.requests, arguments=arguments), self.port, self.pid)
            self.chunks.append((began, result.p99))

    def _sample_memory(self, stop: threading.Event) -> None:
        while not stop.wait(0.05):
            with open(f"/proc/{self.pid}/statm", encoding="ascii") as file:
                pages = int(file.read().split()[1])
            self.resident.append((time.monotonic(), pages * 4096 / 1e6))

    def sample_backlog(self) -> None:
        """Record the backlog size. This avoids INFO memory, which would delay clients."""
        backlog = ask(self.port, "INFO", "replication").partition("repl_backlog_histlen:")[2]
        self.backlog.append((time.monotonic(), int(backlog.partition("\r")[0]) / 1e6))

    def p99(self, began: float, ended: float) -> float:
        """The median p99 of the chunks that began in this interval."""
        return median(p99 for start, p99 in self.chunks if began <= start <= ended)

    def peak(self, began: float, ended: float) -> float:
        """The peak resident memory in this interval."""
        return max(megabytes for at, megabytes in self.resident if began <= at <= ended)

    def peak_backlog(self, began: float, ended: float) -> float:
        return max((megabytes for at, megabytes in self.backlog if began <= at <= ended), default=0.0)


def under_load(keys: int) -> bool:
    """Print the second table. Returns whether all targets were met."""
    phases: dict[str, tuple[float, float]] = {}
    with tempfile.TemporaryDirectory() as folder:
        turn_log = Path(folder) / "steps"
        watched = (sys.executable, "-m", "tests.bench.watched", str(turn_log))
        with (
            started(watched, *DEBUG, *NO_SYNC_DELAY) as (port, pid),
            started(REDIS) as (theirs, their_pid),
            started(SHOAL) as (ours, our_pid),
        ):
            for replica_pid in (their_pid, our_pid):
                os.sched_setscheduler(replica_pid, os.SCHED_IDLE, os.sched_param(0))
            fill(port, keys)
            with Load(port, pid, keys).running() as load:
                phases["load alone"] = during(lambda: time.sleep(15))
                digest = digest_and_bgsave(port)
                phases[BGSAVE] = during(lambda: wait_until_saved(port))
                copy(Path(ask(port, "CONFIG", "GET", "dir")[1]) / "dump.rdb", folder)
                for name, replica in ((SYNC, theirs), (SYNC_TO_SHOAL, ours)):
                    time.sleep(3)
                    ask(replica, "REPLICAOF", "127.0.0.1", port)
                    phases[name] = during(partial(wait_until_synced, replica, load))
                    ask(replica, "REPLICAOF", "NO", "ONE")
        with started(REDIS, "--dir", folder, *DEBUG) as (redis, _):
            same = ask(redis, "DEBUG", "DIGEST") == digest
        steps = [tuple(map(float, line.split())) for line in turn_log.read_text().splitlines()]
    return report(load, phases, steps, same=same)


def during(action: Callable[[], object]) -> tuple[float, float]:
    """Run `action` and return its start and end times."""
    began = time.monotonic()
    action()
    return began, time.monotonic()


def digest_and_bgsave(port: int) -> str:
    """Start BGSAVE and return the digest of the dataset at that point. Writes pause in between."""
    with connected(port) as connection:
        connection.settimeout(TIMEOUT_SECONDS)
        connection.sendall(b"CLIENT PAUSE 300000 WRITE\r\nDEBUG DIGEST\r\nBGSAVE\r\n")
        answers = b""
        while answers.count(b"\r\n") < 3:
            answers += connection.recv(1000)
        connection.sendall(b"CLIENT UNPAUSE\r\n")
        _, digest, begun = answers.decode().split("\r\n")[:3]
        assert digest.startswith("+") and begun.startswith("+Background saving started"), answers
        return digest.removeprefix("+")


def wait_until_saved(port: int) -> None:
    """Wait for BGSAVE to end. Polls rarely, to avoid disturbing the measurement."""
    while "rdb_bgsave_in_progress:0" not in ask(port, "INFO", "persistence"):
        time.sleep(SAMPLE_SECONDS)


def report(
    load: Load, phases: dict[str, tuple[float, float]], steps: list[tuple[float, ...]], *, same: bool
) -> bool:
    """Print the results. Returns whether all targets were met."""
    print(
        "\n| while | seconds | p99 ms | longest turn ms | processor in it ms | resident MB | kept writes MB |"
    )
    print("|---|---|---|---|---|---|---|")
    alone = phases["load alone"]
    reached = same
    for name, (began, ended) in phases.items():
        within = [step for step in steps if began <= step[0] <= ended]
        longest, busiest = (max((step[at] for step in within), default=0.0) * 1e3 for at in (1, 2))
        p99, peak, backlog = load.p99(began, ended), load.peak(began, ended), load.peak_backlog(began, ended)
        times = f"{ended - began:.1f} | {p99:.2f} | {longest:.1f} | {busiest:.1f}"
        print(f"| {name} | {times} | {peak:.0f} | {backlog:.1f} |")
        if name in CHECKED:
            reached &= p99 <= P99_TARGET * load.p99(*alone) and busiest <= STEP_TARGET_MS
            reached &= peak - backlog <= MEMORY_TARGET * load.peak(*alone)
    print(f"the file {'is' if same else 'is NOT'} the dataset at the start of BGSAVE")
    if not reached:
        print(f"missed: p99 {P99_TARGET}x, turns {STEP_TARGET_MS} ms, memory {MEMORY_TARGET}x, or the file")
    return reached


if __name__ == "__main__":
    sys.exit(main())
