"""A helper process that writes a large file, so that the node never waits for the disk.

As with redis-server's child, killing it fails only that file. Unlike that child, it has no copy of the
dataset: it receives the file's bytes over a socket.

The process needs Python and its program from the disk. If they have changed since the node started, a thread
of the node runs the same code. It is slower under load, because it shares the interpreter with the clients.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import Lock, Thread
from time import perf_counter_ns
from typing import Protocol

import trio

from shoal.node.runtime.disk import file_writer_program
from shoal.node.runtime.process.held_file import identity

BATCH_BYTES = 64 * 1024
"""Bytes are sent in batches, because each one wakes the process and occupies a core."""
_PROGRAM_FILES = {
    path: identity(path) for path in (sys.executable, socket.__file__, file_writer_program.__file__)
}
"""The identity of each file that a writer process needs, as it was when this module was imported."""


class Writer(Protocol):
    """Writes one file in the background. Only the async methods wait for the disk."""

    @property
    def pid(self) -> int:
        """The id of its process or thread."""

    @property
    def is_process(self) -> bool: ...

    @property
    def start_us(self) -> int:
        """The microseconds that it took to start."""

    def take(self, fd: int) -> None:
        """Set the file to write to."""

    def write(self, data: bytes) -> None:
        """Queue bytes for the file."""

    async def accepted(self) -> None:
        """Wait until less than a batch is queued. Raises OSError if the writer has failed."""

    def has_failed(self) -> bool:
        """Check for a failure without waiting."""

    async def durable(self) -> None:
        """End the input and wait for the fsync. Raises OSError."""

    def kill(self) -> None:
        """Stop the writer unless it is done. A task that waits for it gets OSError."""

    def dismiss(self) -> None:
        """Stop a writer that was never given any bytes."""


def start_writer(sync_every: int) -> Writer:
    """Start a writer: a process, or a thread if the installation has changed. Raises OSError."""
    is_installed = all(known and identity(path) == known for path, known in _PROGRAM_FILES.items())
    return _SocketWriter(_start_process if is_installed else _WriterThread, sync_every)


def describe(writer: Writer) -> str:
    """Name a writer for the log. A thread's id is left out, because a signal to it would hit the node."""
    return f"pid {writer.pid}" if writer.is_process else "a thread, because the installation has changed"


class _Worker(Protocol):
    """The part of `subprocess.Popen` that a writer needs."""

    @property
    def pid(self) -> int: ...

    def kill(self) -> None: ...

    def wait(self) -> int: ...


def _start_process(source: socket.socket, sync_every: int) -> _Worker:
    program = (sys.executable, "-I", "-S", file_writer_program.__file__, str(sync_every))
    return subprocess.Popen(program, stdin=source.fileno())


class _WriterThread:
    """Runs the writer's program in a thread, and imitates a process.

    A thread cannot be killed. It loses its socket instead, and ends when the disk lets it.
    """

    def __init__(self, source: socket.socket, sync_every: int) -> None:
        self._source = source.dup()
        self._lock = Lock()
        """Keeps `kill` from using a descriptor that is being closed."""
        self._status = 0
        thread = Thread(target=self._run, args=(sync_every,), name="writer", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:
            self._source.close()
            raise OSError(str(error)) from None
        self.pid = thread.native_id or 0

    def _run(self, sync_every: int) -> None:
        try:
            file_writer_program.serve(self._source, sync_every)
        finally:
            with self._lock:
                self._source.close()

    def kill(self) -> None:
        self._status = -signal.SIGKILL
        with self._lock, suppress(OSError):
            self._source.shutdown(socket.SHUT_RDWR)

    def wait(self) -> int:
        return self._status


class _SocketWriter:
    """A `Writer` that sends the file to a worker, which runs `file_writer_program.py`."""

    def __init__(self, start: Callable[[socket.socket, int], _Worker], sync_every: int) -> None:
        started_ns = perf_counter_ns()
        self._socket, child_end = socket.socketpair()
        with child_end, _block_shutdown_signals():
            try:
                self._worker = start(child_end, sync_every)
            except OSError:
                self._socket.close()
                raise
        self._socket.setblocking(False)
        self.is_process = start is _start_process
        self.start_us = (perf_counter_ns() - started_ns) // 1000
        self._unsent = bytearray()
        self._answer = b""
        """What has arrived of the worker's only output: a line with an errno, or with 0."""
        self._has_failed = False

    @property
    def pid(self) -> int:
        return self._worker.pid

    def take(self, fd: int) -> None:
        """Pass the file's descriptor to the worker."""
        try:
            socket.send_fds(self._socket, [b"f"], [fd])
        except OSError:  # the process has exited
            self._has_failed = True

    def write(self, data: bytes) -> None:
        self._unsent += data
        if len(self._unsent) >= BATCH_BYTES:
            self._send()

    def _send(self) -> None:
        """Send as much of the queue as the socket takes without blocking."""
        try:
            del self._unsent[: self._socket.send(self._unsent)]
        except BlockingIOError:
            pass
        except OSError:  # the process has exited
            self._unsent.clear()
            self._has_failed = True

    async def accepted(self) -> None:
        await self._drain(below=BATCH_BYTES)
        if self._has_failed:
            await self._wait_for_exit()

    async def _drain(self, below: int) -> None:
        """Send until fewer than `below` bytes are queued, or with 0, until none are."""
        while len(self._unsent) >= max(below, 1):
            await trio.lowlevel.wait_writable(self._socket)
            self._send()

    def has_failed(self) -> bool:
        """Check for a failure without waiting. An answer before the end of the input is always an error."""
        if not self._has_failed:
            self._has_failed = not self._read_answer() or self._answer != b""
        return self._has_failed

    def _read_answer(self) -> bool:
        """Read what is available of the answer. Returns False once the socket is closed."""
        try:
            part = self._socket.recv(64)
        except BlockingIOError:
            return True
        except OSError:
            return False
        self._answer += part
        return part != b""

    async def durable(self) -> None:
        await self._drain(below=0)
        with suppress(OSError):  # the process has exited, and its answer gives the reason
            self._socket.shutdown(socket.SHUT_WR)
        await self._wait_for_exit()

    async def _wait_for_exit(self) -> None:
        """Wait for the answer and reap the process. Raises OSError on failure."""
        while not self._answer.endswith(b"\n"):
            await trio.lowlevel.wait_readable(self._socket)
            if not self._read_answer():
                break
        self._socket.close()
        status = await trio.to_thread.run_sync(self._worker.wait)
        if not self._answer:
            how = f"terminated by signal {-status}" if status < 0 else f"gone, with exit status {status}"
            raise OSError(f"the process that writes it was {how}")
        if (number := int(self._answer)) != 0:
            raise OSError(number, os.strerror(number))

    def kill(self) -> None:
        self._worker.kill()

    def dismiss(self) -> None:
        self._worker.kill()
        self._worker.wait()  # quick, since the process has no I/O in progress
        self._socket.close()


@contextmanager
def _block_shutdown_signals() -> Iterator[None]:
    """Make a process that starts in this block ignore SIGINT and SIGTERM.

    They are often sent to a whole process group. The node must save its data first, and stops its writers
    itself.
    """
    before = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
