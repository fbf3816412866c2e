"""Listening sockets, and an accept loop that survives errors."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import stat
from collections.abc import Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from time import perf_counter

import trio

from shoal.node.server.state.session import UNKNOWN_ADDRESS

ACCEPTS_PER_WAKE = 10
ACCEPT_SECONDS = 0.0003
"""How long one turn accepts during a flood of connections."""
RETRY_AFTER_S = 0.1
MAX_KEEPALIVE_S = 32767
"""The kernel's limit."""
_OUT_OF_RESOURCES = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


def listen_tcp(host: str, port: int, backlog: int, client_keepalive: int | None = None) -> socket.socket:
    """Return a non-blocking listening socket. Raises OSError if the address cannot be bound.

    With `client_keepalive`, it has the options for clients before the first one connects.
    """
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if client_keepalive is not None:
            set_client_options(sock, client_keepalive)
        try:
            sock.bind((host, port))
        except TypeError:  # Python's error for a name that cannot be encoded
            raise OSError(errno.EINVAL, "Not a host name") from None
        sock.listen(backlog)
        sock.setblocking(False)
    except BaseException:
        sock.close()
        raise
    return sock


def listen_unix(path: str, permissions: int, backlog: int, group: str = "") -> socket.socket:
    """Return a non-blocking Unix socket. It replaces an old socket file, but no other kind of file.

    The file belongs to `group` if one is given. Raises LookupError if there is no such group.
    """
    file = Path(path)
    if file.exists() and stat.S_ISSOCK(file.stat().st_mode):
        file.unlink()
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.bind(path)
        if group:
            shutil.chown(file, group=group)
        if permissions:
            file.chmod(permissions)
        sock.listen(backlog)
        sock.setblocking(False)
    except BaseException:
        sock.close()
        raise
    return sock


def keep_alive(sock: socket.socket, seconds: int) -> None:
    """Probe a peer that has been idle for `seconds`, and drop it after as long again without an answer."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    # macOS has the same option under another name.
    if idle := getattr(socket, "TCP_KEEPIDLE", None) or getattr(socket, "TCP_KEEPALIVE", None):
        sock.setsockopt(socket.IPPROTO_TCP, idle, min(seconds, MAX_KEEPALIVE_S))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(1, min(seconds, MAX_KEEPALIVE_S) // 3))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 3)


def set_client_options(listening: socket.socket, keepalive: int) -> None:
    """Set the options that later clients inherit on Linux. The compiled loop relies on that."""
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if keepalive:
        keep_alive(listening, keepalive)
    else:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 0)


def address_of(sock: socket.socket, *, peer: bool) -> str:
    """`ip:port` of one end, as CLIENT LIST shows it; `path:0` for a Unix socket."""
    try:
        name = sock.getpeername() if peer else sock.getsockname()
    except OSError:
        return UNKNOWN_ADDRESS
    if not isinstance(name, tuple):
        path = os.fsencode(name or sock.getsockname()).decode("utf-8", "replace")  # for display only
        return f"{path}:0"
    return f"[{name[0]}]:{name[1]}" if ":" in name[0] else f"{name[0]}:{name[1]}"


async def accept_forever(
    listening: socket.socket,
    on_accept: Callable[[socket.socket], object],
    per_wake: Callable[[], int] = lambda: ACCEPTS_PER_WAKE,
) -> None:
    """Pass every connection to `on_accept`. Back off briefly when descriptors or memory run out."""
    while listening.fileno() != -1:
        await trio.lowlevel.wait_readable(listening)
        if not accept_some(listening, on_accept, per_wake()):
            await trio.sleep(RETRY_AFTER_S)


class _AcceptedSocket(socket.socket):
    """Remembers its peer's address, which the kernel stops telling after a reset.

    Input that has arrived by then still runs, but protected mode admits no client without an address.
    """

    __slots__ = ("_peer",)

    def __init__(self, accepted: socket.socket, peer: object) -> None:
        super().__init__(accepted.family, accepted.type, accepted.proto, accepted.detach())
        self._peer = peer

    def getpeername(self) -> object:
        return self._peer


def accept_some(
    listening: socket.socket, on_accept: Callable[[socket.socket], object], limit: int, seconds: float = inf
) -> bool:
    """Accept up to `limit` connections, for about `seconds`. Return False if descriptors or memory ran out.

    The limits keep a flood of connections from stalling the existing clients.
    """
    until = perf_counter() + seconds
    for _ in range(limit):
        try:
            sock = _AcceptedSocket(*listening.accept())
        except OSError as error:
            return error.errno not in _OUT_OF_RESOURCES
        sock.setblocking(False)
        if isinstance(sock.getpeername(), tuple):  # not a Unix socket
            with suppress(OSError):  # the peer may have disconnected
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        on_accept(sock)
        if perf_counter() > until:
            break
    return True
