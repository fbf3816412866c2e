"""Asks the kernel whether a client that has closed its connection got all of its output."""

from __future__ import annotations

import fcntl
import socket
import sys
import termios

_SO_NWRITE = 0x1024
"""macOS has this option in place of the ioctl."""


def has_undelivered_output(sock: socket.socket) -> bool:
    """Call this at EOF. False where the system does not tell.

    The client's FIN acknowledges all that it has received. A reset follows if it has left any of that unread.
    """
    try:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            return True
        if sys.platform == "darwin":
            return sock.getsockopt(socket.SOL_SOCKET, _SO_NWRITE) > 0
        return sock.family != socket.AF_UNIX and any(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))
    except OSError:
        return False
