"""Opens connections to the client ports of other nodes."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from shoal.node.runtime.network.tls.tls_socket import TlsContext


async def dial(host: str, port: int, tls: TlsContext | None, *, source_ip: str = "") -> socket.socket:
    """Return a non-blocking socket connected to the host's first reachable address.

    Raises OSError, or UnicodeError for an invalid host name. With `tls`, see `tls/tls_socket.py`.
    """
    stream = await trio.open_tcp_stream(host, port, local_address=source_ip or None)
    sock = socket.socket(fileno=stream.socket.detach())
    sock.setblocking(False)
    return sock if tls is None else await tls.secure(sock, host=host)
