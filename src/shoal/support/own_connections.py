"""Tells the connections of embedded nodes and of their owner from those of the application.

A replica's PING or a link's AUTH looks like a client's, but must not use up a fault. So each such connection
has a file in the group's directory, from before its first command until its socket is gone.
"""

from __future__ import annotations

import os
import weakref
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol


class Connected(Protocol):
    def getsockname(self) -> Any: ...

    def getpeername(self) -> Any: ...


def declare_own(directory: Path, connection: Connected) -> None:
    """Does nothing for a Unix socket, whose client has no address."""
    with suppress(OSError):  # the connection or the group has ended
        if isinstance(source := connection.getsockname(), tuple):
            path = directory / f"own-{source[1]}-{connection.getpeername()[1]}"
            path.write_text(str(os.getpid()))
            weakref.finalize(connection, path.unlink, missing_ok=True).atexit = False


def is_own(directory: Path, source: str, target: str) -> bool:
    """Both addresses are HOST:PORT."""
    path = directory / f"own-{source.rpartition(':')[2]}-{target.rpartition(':')[2]}"
    try:
        os.kill(int(path.read_text()), 0)  # a killed node leaves its files, and its ports are used again
    except (OSError, ValueError):
        return False
    return True
