"""The clock that the nodes simulate, and real time in a program whose own clock is faked."""

from __future__ import annotations

import _thread
import os
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from shoal.cli.embedded.errors import Error


class Clock(NamedTuple):
    """The settings of the simulated clock.

    Every node computes the same time from this, whenever it starts.
    """

    follows: bool = False
    """Whether the time is that of this program, unless it is set."""
    set_ms: int | None = None
    running_since: float | None = None
    """The `real_seconds` at which the time was `set_ms`. Without them, it stays there."""
    ahead_ms: int = 0
    """Added to whichever time applies."""

    @property
    def is_moved(self) -> bool:
        return self != Clock(self.follows)


def real_seconds() -> float:
    """A monotonic time that all processes share. freezegun stops `time.monotonic`, but not this."""
    return time.clock_gettime(time.CLOCK_MONOTONIC)


def wait_until_ok(problem: Callable[[], str], timeout: float) -> None:
    """Poll until there is no problem. The pause grows, so that a long wait uses little CPU time."""
    started = real_seconds()
    while reason := problem():
        elapsed = real_seconds() - started
        if not elapsed < timeout:
            raise Error(f"the cluster is not ok after {timeout:g} seconds: {reason}")
        time.sleep(min(0.01 + elapsed / 20, 0.1))


def serve_time(fd: int) -> None:
    """Answer a node's questions with this program's time, until the node is gone.

    freezegun gives the real time to code that `threading` has called. A greenlet would answer only while the
    test waits. So this is a bare thread of the system.
    """
    start = _thread.start_new_thread
    if gevent := sys.modules.get("gevent.monkey"):
        start = gevent.get_original("_thread", "start_new_thread")
    os.set_blocking(fd, True)
    start(_answer, (os.dup(fd),))


def _answer(fd: int) -> None:
    """Reply to each byte from the node with this program's Unix time in milliseconds."""
    answer = bytes(8)
    with suppress(OSError), open(fd, "r+b", buffering=0) as node:
        while node.read(1):
            with suppress(Exception):  # a fake can fail while the test's thread removes it
                answer = max(round(time.time() * 1e6) // 1000, 0).to_bytes(8)
            node.write(answer)
