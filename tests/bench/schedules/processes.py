"""The testbed of real processes, on loopback. It needs Linux.

A disk fails by a limit of 0 on the size of the process's files. That needs no privilege, hits open files too,
and can be lifted again. The nodes log to pipes, which the limit does not concern.
"""

from __future__ import annotations

import os
import resource
import selectors
import shutil
import signal
import socket
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import hiredis

from tests.bench.schedules.testbed import Command, OnReplies
from tests.processes.launcher import SHOAL, Process, launch
from tests.support.ports import HOST, free_port

IN_MEMORY = Path("/dev/shm")
"""No schedule has a power failure, so a real fsync would only add delays by chance."""
IGNORING_FILE_LIMIT = ("sh", "-c", 'trap "" XFSZ; exec "$@"', "-")
"""By default, a write beyond the limit ends the process. Python ignores that signal by itself."""


class Processes:
    """A `Testbed`. `lines` is the log of all nodes and of the run, in the order of arrival."""

    def __init__(self, command: tuple[str, ...], folder: Path, stack: ExitStack) -> None:
        is_shoal = command[-len(SHOAL) :] == SHOAL
        self.command = command if is_shoal else (*IGNORING_FILE_LIMIT, *command)
        self.folder, self.stack = folder, stack
        self.selector = stack.enter_context(selectors.DefaultSelector())
        self.waiting: dict[_Connection, int] = {}
        """The deadline of each connection that expects replies."""
        self.lines: list[str] = []

    @property
    def now_ms(self) -> int:
        return time.monotonic_ns() // 1_000_000

    def add_host(self, name: str, directives: dict[str, str]) -> _Host:
        return _Host(self, name, directives)

    def run_until(self, end_ms: int) -> None:
        while True:
            wake_ms = min([end_ms, *self.waiting.values()])
            for key, _ in self.selector.select(max(wake_ms - self.now_ms, 0) / 1000):
                key.data()
            now_ms = self.now_ms
            for connection in [each for each, deadline_ms in self.waiting.items() if deadline_ms <= now_ms]:
                connection.close()
            if now_ms >= end_ms:
                return

    def log(self, text: str) -> None:
        self.lines.append(f"== {text}")


@contextmanager
def processes(command: tuple[str, ...]) -> Iterator[Processes]:
    """Yield a testbed for this server. Its processes, sockets and files end with the block."""
    with ExitStack() as stack:
        parent = IN_MEMORY if os.access(IN_MEMORY, os.W_OK) else None
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="schedule-", dir=parent))
        yield Processes(command, Path(folder), stack)


class _Host:
    def __init__(self, testbed: Processes, name: str, directives: dict[str, str]) -> None:
        self._testbed, self._name = testbed, name
        self.address = HOST, free_port()
        directives = {"bind": HOST, "port": str(self.address[1]), **directives}
        self._options = [word for name, value in directives.items() for word in (f"--{name}", value)]
        self._process: Process | None = None
        self._folder = testbed.folder / name
        self._folder.mkdir()
        self._pipe = testbed.folder / f"{name}.log"
        os.mkfifo(self._pipe)
        self._output = os.open(self._pipe, os.O_RDWR | os.O_NONBLOCK)
        testbed.selector.register(self._output, selectors.EVENT_READ, self._read_output)
        testbed.stack.callback(self._close)
        testbed.log(f"{name} has port {self.address[1]}")

    def _read_output(self) -> None:
        text = os.read(self._output, 1 << 16).decode(errors="replace")
        self._testbed.lines += [f"{self._name} {line}" for line in text.splitlines()]

    def _close(self) -> None:
        if self._process is not None:
            self.kill()
            self._process.wait()
        os.close(self._output)

    @property
    def is_alive(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def _pids(self) -> list[int]:
        """The node and its children, which write snapshots."""
        if not self.is_alive:
            return []
        pid = self._process.pid
        with suppress(OSError):
            return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
        return [pid]

    def start(self) -> None:
        self._process = launch([*self._testbed.command, *self._options], self._folder, self._pipe)

    def terminate(self) -> None:
        self._process.terminate()

    def kill(self) -> None:
        self._for_each_process(lambda pid: os.kill(pid, signal.SIGKILL))

    def fail_disk(self) -> None:
        self._limit_files(0)

    def heal_disk(self) -> None:
        self._limit_files(resource.getrlimit(resource.RLIMIT_FSIZE)[0])

    def _limit_files(self, size: int) -> None:
        limits = size, resource.getrlimit(resource.RLIMIT_FSIZE)[1]
        self._for_each_process(lambda pid: resource.prlimit(pid, resource.RLIMIT_FSIZE, limits))

    def _for_each_process(self, action: Callable[[int], object]) -> None:
        for pid in self._pids():
            with suppress(ProcessLookupError):
                action(pid)

    def copy_folder(self) -> dict[Path, bytes]:
        files = {}
        for path in self._folder.rglob("*"):
            with suppress(FileNotFoundError, IsADirectoryError):  # a temporary file may be gone
                files[path] = path.read_bytes()
        return files

    def replace_folder(self, copy: dict[Path, bytes]) -> None:
        shutil.rmtree(self._folder)
        self._folder.mkdir()
        for path, data in copy.items():
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(data)

    def connect(self) -> _Connection:
        return _Connection(self._testbed, self.address)


class _Connection:
    def __init__(self, testbed: Processes, address: tuple[str, int]) -> None:
        self._testbed = testbed
        self._reader = hiredis.Reader(encoding="utf-8", errors="replace")
        self._socket = testbed.stack.enter_context(socket.socket())
        self._socket.settimeout(1)  # on loopback, connecting and sending do not wait for the node
        with suppress(OSError):  # the first exchange fails then
            self._socket.connect(address)

    def exchange(self, commands: Sequence[Command], then: OnReplies, timeout_ms: int) -> None:
        self._count, self._then = len(commands), then
        self._replies: list[Any] = []
        self._testbed.waiting[self] = self._testbed.now_ms + timeout_ms
        self._testbed.selector.register(self._socket, selectors.EVENT_READ, self._receive)
        try:
            self._socket.sendall(b"".join(hiredis.pack_command(tuple(command)) for command in commands))
        except OSError:
            self.close()

    def _receive(self) -> None:
        try:
            data = self._socket.recv(1 << 16)
        except OSError:
            data = b""
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._replies.append(reply)
        if len(self._replies) == self._count:
            self._finish()
        elif not data:
            self.close()

    def _finish(self) -> None:
        del self._testbed.waiting[self]
        self._testbed.selector.unregister(self._socket)
        self._then(self._replies)

    def close(self) -> None:
        """Give up on the missing replies."""
        self._finish()
        self._socket.close()
