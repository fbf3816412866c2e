"""Runs redis-benchmark against one server, and measures latency and the server's CPU time."""

from __future__ import annotations

import re
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass

import psutil

from tests.peers import REDIS7_BENCHMARK

_PERCENTILE = re.compile(r"^\s*([0-9.]+)% <= ([0-9.]+) milliseconds \(cumulative", re.MULTILINE)
_THROUGHPUT = re.compile(r"throughput summary: ([0-9.]+|inf) requests per second")
TIMEOUT_SECONDS = 1800


@dataclass(frozen=True, slots=True)
class Case:
    """One workload. `in_flight` is the pipeline depth of each client."""

    command: str
    in_flight: int
    requests: int
    clients: int = 50
    arguments: tuple[str, ...] = ()
    """Options or a literal command for redis-benchmark, used instead of `-t COMMAND`."""

    def command_line(self, port: int) -> list[str]:
        return [
            str(REDIS7_BENCHMARK), "-p", str(port), "-c", str(self.clients), "-n", str(self.requests),
            "-P", str(self.in_flight), *(self.arguments or ("-t", self.command.lower())),
        ]  # fmt: skip


@dataclass(frozen=True, slots=True)
class Result:
    """Latencies are milliseconds as the client sees them; `cpu_us` is server processor time per request."""

    throughput: float
    p50: float
    p99: float
    p999: float
    cpu_us: float


def own_cpu_seconds(pid: int) -> float:
    """The CPU time that a process and its threads have used so far."""
    return time.clock_gettime(~pid << 3 | 2)  # as from clock_getcpuclockid(), for which Python has no wrapper


def cpu_seconds(pid: int) -> float:
    """The CPU time that a process, its threads and its children have used so far.

    Linux counts nanoseconds for running processes, but only hundredths of a second for ended children.
    """
    process = psutil.Process(pid)
    times = process.cpu_times()
    total = own_cpu_seconds(pid) + times.children_user + times.children_system
    for child in process.children():
        with suppress(OSError, psutil.NoSuchProcess):
            total += cpu_seconds(child.pid)
    return total


def run(case: Case, port: int, pid: int) -> Result:
    """Send the requests. Raises RuntimeError after an error reply, which makes redis-benchmark exit."""
    before = cpu_seconds(pid)
    done = subprocess.run(case.command_line(port), capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    used = cpu_seconds(pid) - before
    output = done.stdout
    throughput = _THROUGHPUT.search(output)
    if done.returncode or throughput is None:
        raise RuntimeError(f"redis-benchmark failed in {case.command}: {done.stderr or output[-2000:]}")
    points = [(float(percent), float(ms)) for percent, ms in _PERCENTILE.findall(output)]
    return Result(
        throughput=float(throughput.group(1)),
        p50=_percentile(points, 50.0),
        p99=_percentile(points, 99.0),
        p999=_percentile(points, 99.9),
        cpu_us=used / case.requests * 1e6,
    )


def _percentile(points: list[tuple[float, float]], percent: float) -> float:
    """The latency within which `percent` of the requests were answered."""
    return min(ms for reached, ms in points if reached >= percent)
