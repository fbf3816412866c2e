"""The writer process: copies bytes from a socket into a file, so that a slow disk cannot stall the node.

The protocol: the node sends the file descriptor, then the bytes, then shuts down its side of the socket. The
process fsyncs the file and answers with one line: an errno, or 0. No answer means that it was killed. If the
node dies, the socket closes and the process ends.

To start quickly, it is run by path, without site packages, and imports little.
"""

from __future__ import annotations

import errno
import fcntl
import os
import socket
import sys
from contextlib import suppress

CHUNK_BYTES = 64 * 1024
_fdatasync = getattr(os, "fdatasync", os.fsync)
_FULL_FSYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)
NOT_SUPPORTED = (errno.EINVAL, errno.ENOTSUP, errno.ENOTTY)
"""The errors of a file system that lacks an operation."""


def sync_file(fd: int) -> None:
    """Wait until what was written is durable. On macOS a plain fsync leaves it in the drive's cache."""
    if _FULL_FSYNC is not None:
        try:
            fcntl.fcntl(fd, _FULL_FSYNC)
            return
        except OSError as error:
            if error.errno not in NOT_SUPPORTED:
                raise
    _fdatasync(fd)


def write_file(source: socket.socket, sync_every: int) -> None:
    """Receive, write and fsync one file. Raises OSError.

    A positive `sync_every` adds an fsync at that interval in bytes, which spreads the disk's work.
    """
    _, descriptors, _, _ = socket.recv_fds(source, 1, 1)
    if not descriptors:
        return  # the node cancelled the file
    with open(descriptors[0], "wb", buffering=0) as file:
        fd = file.fileno()
        unsynced = 0
        while data := source.recv(CHUNK_BYTES):
            view = memoryview(data)
            while view:
                view = view[os.write(fd, view) :]
            unsynced += len(data)
            if 0 < sync_every <= unsynced:
                sync_file(fd)
                unsynced = 0
        sync_file(fd)


def serve(source: socket.socket, sync_every: int) -> None:
    """Write one file, and answer."""
    try:
        write_file(source, sync_every)
        answer = 0
    except OSError as error:
        answer = error.errno or -1
    with suppress(ConnectionError):  # the node has died, or has cancelled the file
        source.sendall(b"%d\n" % answer)


def _run_as_batch_job() -> None:
    """Use SCHED_BATCH: keep the same share of the CPU, but do not preempt the node when it sends bytes."""
    if sys.platform == "linux" and os.sched_getscheduler(0) == os.SCHED_OTHER:
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def main() -> None:
    """Write one file. Standard input is the socket, and the only argument is `sync_every`."""
    with suppress(OSError):  # a sandbox may forbid it
        _run_as_batch_job()
    serve(socket.socket(fileno=os.dup(0)), int(sys.argv[1]))


if __name__ == "__main__":
    main()
