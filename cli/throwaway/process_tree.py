"""Finds and ends the processes of a command.

The command stays in its caller's process group, so that the terminal and pipelines work as without
`shoal run`. A signal to that group would hit the caller too. So this module follows parents instead.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from shoal.cli.local.state import ProcessIdentity, start_of

_GRACE_SECONDS = 5
_POLL_SECONDS = 0.01


def identify(pid: int) -> ProcessIdentity:
    return ProcessIdentity(pid, start_of(pid) or "")


def family_of(command: ProcessIdentity) -> list[ProcessIdentity]:
    """The command and its descendants. Like a terminal, this spares those in another process group."""
    family, parents = [command] if command.is_alive() else [], _parents()
    for member in family:  # it grows
        for pid, parent in parents.items():
            with suppress(OSError):  # it has just exited
                if parent == member.pid and os.getpgid(pid) == os.getpgid(parent):
                    family.append(identify(pid))
    return family


def send(processes: Collection[ProcessIdentity], number: signal.Signals) -> None:
    for process in processes:
        with suppress(PermissionError):  # such as a child of sudo
            process.signal(number)


def end(processes: Collection[ProcessIdentity]) -> None:
    for number in (signal.SIGTERM, signal.SIGKILL):
        processes = {member for process in processes if process.is_alive() for member in family_of(process)}
        send(processes, number)
        deadline = time.monotonic() + _GRACE_SECONDS
        while any(process.is_alive() for process in processes) and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)


def _parents() -> dict[int, int]:
    if sys.platform == "linux":
        parents = {}
        for name in filter(str.isdecimal, os.listdir("/proc")):
            with suppress(OSError, IndexError):
                status = Path("/proc", name, "stat").read_bytes()
                parents[int(name)] = int(status.rpartition(b")")[2].split()[1])
        return parents
    import psutil  # installed only on systems without /proc

    return {process.pid: process.info["ppid"] for process in psutil.process_iter(["ppid"])}
