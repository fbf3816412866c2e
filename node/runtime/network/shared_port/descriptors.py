"""Passes the listening sockets of a shared port between the nodes of a local cluster.

The first node opens the descriptors, and the others fetch copies through a Unix socket. That socket is among
them. So any running node answers there, and it closes together with the port.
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
    """What all nodes that share a port hold copies of."""

    roster: int
    """A file without a name, through which the nodes agree on who accepts. See roster.py."""
    meeting: socket.socket
    """The listening Unix socket at which a new node asks for the copies."""
    listening: list[socket.socket]
    """The sockets of the shared port."""

    def send_to(self, node: socket.socket) -> None:
        """Send copies of all descriptors over an accepted connection, and close it."""
        sockets = (sock.fileno() for sock in (self.meeting, *self.listening))
        with node, suppress(OSError):  # the other node asks again
            socket.send_fds(node, [b"+"], [self.roster, *sockets])


def shortest_path(path: str) -> str:
    """Make a path relative if that is shorter. The path of a Unix socket has at most 104 bytes."""
    return min(path, os.path.relpath(os.path.realpath(path)), key=len)


def offer(path: str, listening: list[socket.socket]) -> Descriptors:
    """Create the roster file and the Unix socket at `path`, to share `listening`. Raises OSError.

    An old socket at `path` is replaced. The caller was able to bind the port, so no node still uses it.
    """
    with ExitStack() as undo:
        roster, name = tempfile.mkstemp(dir=Path(path).parent)
        undo.callback(os.close, roster)
        Path(name).unlink()
        fcntl.fcntl(roster, fcntl.F_SETFL, os.O_APPEND)
        meeting = listen_unix(path, 0o600, socket.SOMAXCONN)
        undo.pop_all()
    return Descriptors(roster, meeting, listening)


async def fetch(path: str) -> Descriptors | None:
    """Get copies of the descriptors from a node that listens at `path`, or None if there is none.

    This waits while all nodes that have them are paused.
    """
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
