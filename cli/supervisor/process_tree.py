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


def with_descendants(command: ProcessIdentity) -> list[ProcessIdentity]:
    """List a command and its descendants, except those in another process group, as a terminal does."""
    tree = [command] if command.is_alive() else []
    parents = parent_pids()
    for member in tree:  # breadth first: the loop appends to the list
        for pid, parent in parents.items():
            with suppress(OSError):  # it has just exited
                if parent == member.pid and os.getpgid(pid) == os.getpgid(parent):
                    tree.append(identify(pid))
    return tree


def send(processes: Collection[ProcessIdentity], number: signal.Signals) -> None:
    for process in processes:
        with suppress(PermissionError):  # such as a child of sudo
            process.signal(number)


def terminate(processes: Collection[ProcessIdentity]) -> None:
    """Send SIGTERM to the processes and their descendants, and SIGKILL after a grace period."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        alive = [process for process in processes if process.is_alive()]
        processes = {member for process in alive for member in with_descendants(process)}
        send(processes, number)
        deadline = time.monotonic() + _GRACE_SECONDS
        while any(process.is_alive() for process in processes) and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
