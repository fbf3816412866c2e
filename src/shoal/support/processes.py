"""Identifies processes by pid and start time, and reads their state.

Linux has both in /proc. Elsewhere, psutil gives the state and `ps` the start time: psutil's own start times
shift on macOS when the clock is set, so two programs would disagree about them.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum, auto
from functools import cache, lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import psutil

_UTC = " UTC"
_PS_TIME_FORMAT = "%a %b %d %H:%M:%S %Y UTC"

# Positions in /proc/PID/stat, after the program's name.
_STATE = 0
_PARENT = 1
_THREADS = 17
_START_TICKS = 19

_INHERITED_FIELDS = ("Umask:", "Uid:", "Gid:", "Groups:", "Cap", "NoNewPrivs:", "Seccomp", "Cpus_allowed:")


class _State(Enum):
    RUNNING = auto()
    PAUSED = auto()
    TRACED = auto()
    """A debugger has stopped it."""
    EXITING = auto()
    """Its first thread has ended. Its ports stay taken until the last one has."""


_PROC_STATES = {b"T": _State.PAUSED, b"t": _State.TRACED, b"Z": _State.EXITING, b"X": _State.EXITING}


class _Status(NamedTuple):
    state: _State
    started: str


@dataclass(frozen=True, slots=True)
class ProcessIdentity:
    """A pid with the start time of its process, which detects reuse of the pid."""

    pid: int
    started: str
    is_asleep: bool = field(default=False, compare=False)
    """`shoal run` pauses a node without a signal, so the system does not know of it."""

    def is_alive(self) -> bool:
        return start_of(self.pid, self._is_local_time) == self.started

    def is_paused(self) -> bool:
        if self.is_asleep:
            return self.is_alive()
        return _inspect(self.pid, self._is_local_time) == (_State.PAUSED, self.started)

    @property
    def _is_local_time(self) -> bool:
        """Without /proc, earlier releases recorded the start in the user's time zone and language."""
        return not self.started.endswith(_UTC)

    def working_directory(self) -> Path:
        """Raises OSError."""
        if sys.platform == "linux":
            return Path(f"/proc/{self.pid}/cwd").readlink()
        import psutil  # installed only on systems without /proc

        try:
            return Path(psutil.Process(self.pid).cwd())
        except psutil.Error as problem:
            raise OSError(str(problem)) from problem

    def terminate(self) -> None:
        """Ask the process to exit, even if it is paused."""
        self.signal(signal.SIGTERM)
        self.signal(signal.SIGCONT)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has exited or its pid was reused."""
        if self.is_alive():
            try:
                os.kill(self.pid, number)
            except ProcessLookupError:
                return


def identify(pid: int) -> ProcessIdentity:
    """Identify the process that has this pid now. If there is none, the result is never alive."""
    return ProcessIdentity(pid, start_of(pid) or "")


def start_of(pid: int, is_local_time: bool = False) -> str | None:
    """Return the start time of a process, or None if it does not exist or is a zombie."""
    status = _inspect(pid, is_local_time)
    return status.started if status else None


def running_since(pid: int) -> int | None:
    """Return the start time as a number, or None if the process is paused, has ended or cannot be inspected.

    Unlike `start_of`, the number may recur after a reboot.
    """
    try:
        status = _inspect(pid, is_local_time=False)
    except OSError:  # such as a lack of file descriptors
        return None
    if status is None or status.state is not _State.RUNNING:
        return None
    if status.started.endswith(_UTC):
        return int(datetime.strptime(status.started, _PS_TIME_FORMAT).replace(tzinfo=UTC).timestamp())
    return int(status.started.rpartition(":")[2])


def parent_pids() -> dict[int, int]:
    """Map the pid of each process to that of its parent."""
    if sys.platform == "linux":
        pids = map(int, filter(str.isdecimal, os.listdir("/proc")))
        return {pid: int(fields[_PARENT]) for pid in pids if (fields := _read_stat(pid))}
    import psutil  # installed only on systems without /proc

    return {process.pid: process.info["ppid"] for process in psutil.process_iter(["ppid"])}


def inheritable_state() -> list[str]:
    """Describe the privileges, limits and namespaces that a child would inherit, for comparison.

    This needs /proc, and raises OSError without it.
    """
    thread = Path("/proc/thread-self")
    status = (thread / "status").read_text("latin-1").splitlines()
    return [
        *(line for line in status if line.startswith(_INHERITED_FIELDS)),
        (thread / "limits").read_text("latin-1"),
        *(os.readlink(thread / "ns" / kind) for kind in ("net", "mnt")),
        str(os.getpriority(os.PRIO_PROCESS, 0)),
    ]


def _inspect(pid: int, is_local_time: bool) -> _Status | None:
    """Return the state and the start time of a process, or None if it has ended."""
    if sys.platform != "linux":
        return _inspect_without_proc(pid, is_local_time)
    fields = _read_stat(pid)
    if not fields:
        return None
    state = _PROC_STATES.get(fields[_STATE], _State.RUNNING)
    if state is _State.EXITING and int(fields[_THREADS]) <= 1:
        return None
    return _Status(state, f"{_boot_id()}:{int(fields[_START_TICKS])}")


def _read_stat(pid: int) -> list[bytes]:
    """Return the fields of /proc/PID/stat that follow the name, which may hold spaces and parentheses."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return []


@cache
def _boot_id() -> str:
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def _inspect_without_proc(pid: int, is_local_time: bool) -> _Status | None:
    import psutil  # installed only on systems without /proc

    with suppress(psutil.Error, subprocess.CalledProcessError, ValueError):  # ValueError: a negative pid
        process = psutil.Process(pid)
        status = process.status()
        if status != psutil.STATUS_ZOMBIE:
            state = _State.PAUSED if status == psutil.STATUS_STOPPED else _State.RUNNING
            return _Status(state, _start_by_ps(process, is_local_time))
    return None


@lru_cache(maxsize=1024)
def _start_by_ps(process: psutil.Process, is_local_time: bool) -> str:
    """Ask `ps` for a start time. That takes milliseconds, too long to repeat for each client of a node.

    A reused pid misses the cache, because psutil tells the two processes apart.
    """
    command = ["ps", "-o", "lstart=", "-p", str(process.pid)]
    variables = {} if is_local_time else {"TZ": "UTC", "LC_ALL": "C"}
    done = subprocess.run(command, capture_output=True, text=True, check=True, env=os.environ | variables)
    return done.stdout.strip() + ("" if is_local_time else _UTC)
