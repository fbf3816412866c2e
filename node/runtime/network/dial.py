"""Opens connections to the client ports of other nodes."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from shoal.node.runtime.process.file_limit import is_kept_for_files

if TYPE_CHECKING:
    from shoal.node.runtime.network.tls.tls_socket import TlsContext

_MAX_TIMEOUT_MS = 2**31 - 1

observers: list[Callable[[socket.socket], None]] = []
"""Callbacks for each new connection, before its first command. They get its final socket, after TLS."""


async def dial(host: str, port: int, tls: TlsContext | None, *, source_ip: str = "") -> socket.socket:
    """Return a non-blocking socket connected to the host's first reachable address.

    Raises OSError, or UnicodeError for an invalid host name. With `tls`, see `tls/tls_socket.py`.
    """
    stream = await trio.open_tcp_stream(host, port, local_address=source_ip or None)
    sock = socket.socket(fileno=stream.socket.detach())
    if is_kept_for_files(sock):  # the last descriptors are reserved for files
        sock.close()
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
    sock.setblocking(False)
    if tls is not None:
        sock = await tls.secure(sock, host=host)
    for observe in observers:
        observe(sock)
    return sock


def limit_retransmission(sock: socket.socket, timeout_ms: int) -> None:
    """Make the connection fail if sent data stays unacknowledged for this long. Only Linux supports it."""
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        with suppress(OSError):  # a sandbox may lack the option
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, min(timeout_ms, _MAX_TIMEOUT_MS))
