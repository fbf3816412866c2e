"""A helper process that writes a large file, so that the node never waits for the disk.

As with redis-server's child, killing it fails only that file. Unlike that child, it has no copy of the
dataset: it receives the file's bytes over a socket.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from time import perf_counter_ns
from typing import Protocol

import trio

from shoal.node.runtime.disk import file_writer_program

BATCH_BYTES = 64 * 1024
"""Bytes are sent in batches, because each one wakes the process and occupies a core."""


class Writer(Protocol):
    """Writes one file in the background. Only the async methods wait for the disk."""

    @property
    def pid(self) -> int: ...

    @property
    def start_us(self) -> int:
        """The time that it took to start."""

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


class WriterProcess:
    """A `Writer` that runs `file_writer_program.py`. Raises OSError if the process cannot start."""

    def __init__(self, sync_every: int) -> None:
        started_ns = perf_counter_ns()
        self._socket, child_end = socket.socketpair()
        with child_end, _block_shutdown_signals():
            program = (sys.executable, "-I", "-S", file_writer_program.__file__, str(sync_every))
            try:
                self._process = subprocess.Popen(program, stdin=child_end.fileno())
            except OSError:
                self._socket.close()
                raise
        self._socket.setblocking(False)
        self.start_us = (perf_counter_ns() - started_ns) // 1000
        self._unsent = bytearray()
        self._answer = b""
        self._has_failed = False

    @property
    def pid(self) -> int:
        return self._process.pid

    def take(self, fd: int) -> None:
        try:
            socket.send_fds(self._socket, [b"f"], [fd])
        except OSError:  # the process has exited
            self._has_failed = True

    def write(self, data: bytes) -> None:
        self._unsent += data
        if len(self._unsent) >= BATCH_BYTES:
            self._send()

    def _send(self) -> None:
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
        while len(self._unsent) >= max(below, 1):
            await trio.lowlevel.wait_writable(self._socket)
            self._send()

    def has_failed(self) -> bool:
        """An answer before the end of the input is always an error."""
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
        status = await trio.to_thread.run_sync(self._process.wait)
        if not self._answer:
            how = f"terminated by signal {-status}" if status < 0 else f"gone, with exit status {status}"
            raise OSError(f"the process that writes it was {how}")
        if (number := int(self._answer)) != 0:
            raise OSError(number, os.strerror(number))

    def kill(self) -> None:
        self._process.kill()

    def dismiss(self) -> None:
        self._process.kill()
        self._process.wait()  # quick, since the process has no I/O in progress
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
