"""The first node opens the shared descriptors, and the others fetch copies through a Unix socket.

That socket is among them. So any running node answers there, and it closes together with the port.
"""

from __future__ import annotations

import fcntl
import os
import socket
import tempfile
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import trio

from shoal.node.runtime.network.listener import listen_unix

_MOST_DESCRIPTORS = 64


class Descriptors(NamedTuple):
    roster: int
    """A file without a name. See roster.py."""
    meeting: socket.socket
    listening: list[socket.socket]

    def send_to(self, node: socket.socket) -> None:
        sockets = (sock.fileno() for sock in (self.meeting, *self.listening))
        with node, suppress(OSError):  # it asks again
            socket.send_fds(node, [b"+"], [self.roster, *sockets])


def shortest_path(path: str) -> str:
    """Make a path relative if that is shorter. The path of a Unix socket has at most 104 bytes."""
    return min(path, os.path.relpath(os.path.realpath(path)), key=len)


def offer(path: str, listening: list[socket.socket]) -> Descriptors:
    """Replace the socket at `path`. The caller could bind the port, so no node uses that. Raises OSError."""
    with ExitStack() as undo:
        roster, name = tempfile.mkstemp(dir=Path(path).parent)
        undo.callback(os.close, roster)
        Path(name).unlink()
        fcntl.fcntl(roster, fcntl.F_SETFL, os.O_APPEND)
        meeting = listen_unix(path, 0o600, socket.SOMAXCONN)
        undo.pop_all()
    return Descriptors(roster, meeting, listening)


async def fetch(path: str) -> Descriptors | None:
    """None if no node has them. This waits while all that have them are paused."""
    try:
        with socket.socket(socket.AF_UNIX) as node:
            node.setblocking(False)
            node.connect(path)
            await trio.lowlevel.wait_readable(node)
            _, received, _, _ = socket.recv_fds(node, 1, _MOST_DESCRIPTORS)
    except OSError:
        return None
    if not received:
        return None
    for descriptor in received:
        os.set_inheritable(descriptor, False)
    meeting, *listening = (socket.socket(fileno=descriptor) for descriptor in received[1:])
    for sock in (meeting, *listening):
        sock.setblocking(False)
    return Descriptors(received[0], meeting, listening)
