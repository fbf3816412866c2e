"""`daemonize` and `pidfile`."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from shoal.node.runtime.process.log import Log
from shoal.node.runtime.process.working_directory import located

DEFAULT_PIDFILE = "/var/run/redis.pid"


def detach() -> None:
    """Fork, exit the parent, and continue in a new session with the standard streams on /dev/null."""
    if os.fork() != 0:
        os._exit(0)
    os.setsid()
    null = os.open(os.devnull, os.O_RDWR)
    for stream in (0, 1, 2):
        os.dup2(null, stream)
    if null > 2:
        os.close(null)


@contextmanager
def pidfile(path: str, log: Log) -> Iterator[None]:
    """Keep the process id in a file during the block. A failure does not stop the node."""
    file = Path(path).absolute()  # CONFIG SET dir changes the working directory
    try:
        file.write_text(f"{os.getpid()}\n")
    except OSError as error:
        log.warning(f"Failed to write PID file {path}: {error.strerror}")
    try:
        yield
    finally:
        with suppress(OSError):
            file = located(file)
            if file.read_bytes() == b"%d\n" % os.getpid():  # servers may share the default path
                file.unlink()
