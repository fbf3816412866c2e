"""Kills the primary of a durable shard again and again, while applications enqueue and run jobs.

Each program in applications/ takes a role as its argument, and prints one line for each event:

- `produce` enqueues numbered jobs until its input ends, and prints `queued N` after each acknowledgment.
- `work` runs jobs, and prints `done N`. Like a supervisor, the trial starts it again if it exits.
- `finish` starts after the last kill. It prints `done N` for each stored job, then `finished 0`.

Celery and Sidekiq fetch with BRPOP. With any server, a job is gone if the connection breaks at that moment.
To tell this from a loss in the server, they put each odd job in a queue that only `finish` reads.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import shoal
from tests.patience import DEADLINE_SECONDS, attempts

FOLDER = Path(__file__).with_name("applications")
PASSWORD = "secret"
JOBS_BETWEEN_KILLS = 20
_INTERPRETERS = {".py": sys.executable, ".mjs": "node", ".rb": "ruby"}


@dataclass(frozen=True)
class Application:
    file: str
    has_worker: bool = True
    pops: bool = False
    """Whether its worker removes a job from the server in order to fetch it."""


APPLICATIONS = {
    "Celery": Application("celery_jobs.py", pops=True),
    "rq": Application("rq_jobs.py"),
    "django-redis": Application("django_cache.py", has_worker=False),
    "BullMQ": Application("bullmq.mjs"),
    "node-redis": Application("node_redis.mjs"),
    "Sidekiq": Application("sidekiq_jobs.rb", pops=True),
}


class Run:
    """The processes of one application, and what they have printed."""

    def __init__(self, name: str, shard: shoal.SingleShard, stack: ExitStack, pause_seconds: float) -> None:
        self.name, self.application, self._stack = name, APPLICATIONS[name], stack
        self._environment = {
            **os.environ,
            "SENTINEL_PORTS": ",".join(str(port) for _, port in shard.sentinels),
            "PASSWORD": PASSWORD,
            "DATABASE": str(list(APPLICATIONS).index(name)),
            "PAUSE_SECONDS": str(pause_seconds),
        }
        self.events: dict[str, set[int]] = defaultdict(set)
        self.other_output: list[str] = []
        self.worker_exits = 0
        self._readers: dict[subprocess.Popen[str], threading.Thread] = {}
        self._producer = self._start("produce")
        self._worker = self._start("work") if self.application.has_worker else None

    def _start(self, role: str) -> subprocess.Popen[str]:
        path, pipe = FOLDER / self.application.file, subprocess.PIPE
        command = [_INTERPRETERS[path.suffix], str(path), role]
        process = self._stack.enter_context(
            subprocess.Popen(
                command, env=self._environment, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True
            )
        )
        reader = self._readers[process] = threading.Thread(target=self._read, args=[process])
        reader.start()
        self._stack.callback(reader.join)
        self._stack.callback(process.kill)
        return process

    def _read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or ():
            event, _, number = line.strip().partition(" ")
            if number.isdecimal():
                self.events[event].add(int(number))
            else:
                self.other_output.append(line)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        for _ in attempts():
            if condition():
                return
            if self._worker is not None and self._worker.poll() is not None:
                self.worker_exits += 1
                self._worker = self._start("work")
            if self._producer.poll():
                break
        raise AssertionError(f"{self.name}: waited in vain until {what}\n{''.join(self.other_output[-40:])}")

    def wait_for_progress(self, before: Counter[str]) -> None:
        """Wait until more jobs have been acknowledged, run and, in Celery, answered. A worker may lag."""
        wanted = Counter(queued=JOBS_BETWEEN_KILLS)
        if self._worker is not None:
            wanted["done"] = JOBS_BETWEEN_KILLS // 2
        if self.name == "Celery":
            wanted["result"] = 2
        self.wait(lambda: self.counts - before >= wanted, f"it reports {dict(wanted)}")

    @property
    def counts(self) -> Counter[str]:
        return Counter({event: len(numbers) for event, numbers in self.events.copy().items()})

    def stop_producing(self) -> None:
        assert self._producer.stdin is not None
        self._producer.stdin.close()
        assert self._producer.wait(DEADLINE_SECONDS) == 0, "".join(self.other_output[-40:])
        self._readers[self._producer].join()
        self._environment["LAST_JOB"] = str(max(self.events["queued"]))
        self._start("finish")

    def wait_until_finished(self) -> None:
        """The queues keep their order, so a job is lost if it is missing when the last ones are done."""
        last = set(sorted(self.events["queued"])[-2:])
        self.wait(lambda: last <= self.events["done"], "the last jobs are done")
        self.wait(lambda: self.events["finished"], "all stored jobs are listed")

    @property
    def missing(self) -> set[int]:
        return self.events["queued"] - self.events["done"].copy()

    @property
    def lost_in_fetch(self) -> set[int]:
        """The missing jobs that a BRPOP may have taken during a kill."""
        return {number for number in self.missing if self.application.pops and number % 2 == 0}


def run_trial(names: Sequence[str], kills: int, pause_seconds: float) -> list[Run]:
    """Run the applications side by side, each in its own database."""
    config = {"appendonly": True, "cluster-node-timeout": 10_000}
    with shoal.SingleShard(durable=True, password=PASSWORD, config=config) as shard, ExitStack() as stack:
        runs = [Run(name, shard, stack, pause_seconds) for name in names]
        for run in runs:
            run.wait_for_progress(Counter())
        for number in range(1, kills + 1):
            victim = shard.primary
            print(f"kill {number} of {kills}: {victim}", file=sys.stderr)
            shard.kill(victim)
            for run, before in [(run, run.counts) for run in runs]:
                run.wait_for_progress(before)
            assert shard.primary is not victim
            shard.restart(victim)
            shard.wait_ok(DEADLINE_SECONDS)
        for run in runs:
            run.stop_producing()
        for run in runs:
            run.wait_until_finished()
    return runs
