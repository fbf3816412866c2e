"""Starts server processes. Within `forking()`, Shoal nodes are forked from preloaded parents.

Imports are most of a node's startup time, and the tests start over a thousand nodes. A forked node is still a
process of its own that runs the real `main`.

A node inherits its parent's hash seed, and equal seeds could hide a dependence on set order. So each parent
runs only one node at a time, and the parents take turns.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from multiprocessing import Pipe
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.patience import DEADLINE_SECONDS

SHOAL = (sys.executable, "-m", "shoal.node.runtime.main")
FORK_SERVER = (sys.executable, "-P", str(Path(__file__).with_name("fork_server.py")))


class Parent:
    """A running `fork_server.py`."""

    def __init__(self) -> None:
        self.connection, remote = Pipe()
        with remote:
            fd = remote.fileno()
            self._process = subprocess.Popen([*FORK_SERVER, str(fd)], stdin=subprocess.DEVNULL, pass_fds=[fd])

    def close(self) -> None:
        self.connection.close()
        self._process.wait()


class ForkedProcess:
    """A forked node, with the part of `subprocess.Popen`'s interface that tests use."""

    def __init__(
        self, idle: deque[Parent], arguments: Sequence[str], directory: Path, streams: Sequence[Path]
    ) -> None:
        self._idle = idle
        # Skip the parent that became idle last, so that a restart changes the seed.
        self._parent = idle.popleft() if len(idle) > 1 else Parent()
        paths = list(map(str, streams))
        self._parent.connection.send((list(arguments), str(directory), paths, dict(os.environ)))
        self.pid: int = self._parent.connection.recv()
        self.returncode: int | None = None

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and self._parent.connection.poll(timeout):
            self.returncode = self._parent.connection.recv()
            self._idle.append(self._parent)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if (status := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired(SHOAL, timeout)
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process = subprocess.Popen[bytes] | ForkedProcess

_idle_parents: deque[Parent] = deque()
_parent_variables: dict[str, str] | None = None
"""The parents' PYTHON* variables. If a test changes one, its nodes get a fresh interpreter."""


def launch(command: Sequence[str], directory: Path, output: Path = Path(os.devnull)) -> Process:
    """Start a server in `directory`, and append its standard output and error to `output`."""
    return _launch(command, directory, Path(os.devnull), output, output)


def run(command: Sequence[str], directory: Path, text: str = "") -> subprocess.CompletedProcess[str]:
    """Run a server that is expected to end by itself, with `text` as its standard input."""
    with TemporaryDirectory() as folder:
        stdin, stdout, stderr = (Path(folder, name) for name in ("stdin", "stdout", "stderr"))
        stdin.write_text(text)
        process = _launch(command, directory, stdin, stdout, stderr)
        try:
            status = process.wait(DEADLINE_SECONDS)
        finally:
            process.kill()
            process.wait()
        return subprocess.CompletedProcess(command, status, stdout.read_text(), stderr.read_text())


def _launch(command: Sequence[str], directory: Path, stdin: Path, stdout: Path, stderr: Path) -> Process:
    if tuple(command[: len(SHOAL)]) == SHOAL and _python_variables() == _parent_variables:
        return ForkedProcess(_idle_parents, command[len(SHOAL) :], directory, (stdin, stdout, stderr))
    with stdin.open("rb") as source, stdout.open("ab") as output, stderr.open("ab") as errors:
        return subprocess.Popen(command, cwd=directory, stdin=source, stdout=output, stderr=errors)


@contextmanager
def forking() -> Iterator[None]:
    """Let `launch` fork nodes within the block, and end their parents afterwards."""
    global _parent_variables
    _parent_variables = _python_variables()
    try:
        yield
    finally:
        _parent_variables = None
        while _idle_parents:
            _idle_parents.pop().close()


def _python_variables() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if name.startswith("PYTHON")}
