"""Asks the kernel whether a client has closed its connection, and whether it got all of its output."""

from __future__ import annotations

import fcntl
import select
import socket
import sys
import termios

_SO_NWRITE = 0x1024
"""macOS has this option in place of the ioctl."""
_HUNG_UP = getattr(select, "POLLRDHUP", select.POLLHUP)


def has_hung_up(sock: socket.socket) -> bool:
    """Whether an EOF or a reset has arrived, also behind unread input."""
    poll = select.poll()
    poll.register(sock, _HUNG_UP)
    return bool(poll.poll(0))


def has_undelivered_output(sock: socket.socket) -> bool:
    """Whether a client that has sent EOF has missed some output. False if the system cannot tell.

    The client's FIN acknowledges all that it has received. A reset follows if it has left any of that unread.
    """
    try:
        if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            return True
    except OSError:
        return False
    return has_unacknowledged_output(sock)


def has_unacknowledged_output(sock: socket.socket) -> bool:
    """Whether the send buffer has bytes that the client's host lacks. False if the system cannot tell."""
    try:
        if sys.platform == "darwin":
            return sock.getsockopt(socket.SOL_SOCKET, _SO_NWRITE) > 0
        # TIOCOUTQ yields the number of unacknowledged bytes, as a C int.
        return sock.family != socket.AF_UNIX and any(fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))
    except OSError:
        return False
