"""Finds and ends the processes of a command.

The command stays in its caller's process group, so that the terminal and pipelines work as without
`shoal run`. A signal to that group would hit the caller too. So this module follows parents instead.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress

from shoal.support.processes import ProcessIdentity, identify, parent_pids

_GRACE_SECONDS = 5
_POLL_SECONDS = 0.01


def family_of(command: ProcessIdentity) -> list[ProcessIdentity]:
    """The command and its descendants. Like a terminal, this spares those in another process group."""
    family = [command] if command.is_alive() else []
    parents = parent_pids()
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
