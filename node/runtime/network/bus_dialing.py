"""Opens the TCP connection of an outbound bus link without a task. The bus polls for the result."""

from __future__ import annotations

import errno
import os
import socket
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NamedTuple

import trio


class Route(NamedTuple):
    family: int
    address: tuple[Any, ...]
    source: tuple[Any, ...] | None
    """The local address. If None, the system chooses."""


def literal_route(host: str, port: int, source: str) -> Route | None:
    """Return the route if it needs no lookup, because it has only IP addresses."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.inet_pton(family, host)
        socket.inet_pton(family, source or host)
    except (OSError, ValueError):
        return None
    return Route(family, (host, port), (source, 0) if source else None)


async def look_up_routes(host: str, port: int, source: str) -> list[Route]:
    """Return a route to each address of the host, IPv4 first: the peer redirects clients to our address.

    Raises OSError, or UnicodeError for an invalid host name.
    """
    found = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    routes = []
    for family, *_, address in sorted(found, key=lambda entry: entry[0] != socket.AF_INET):
        with suppress(OSError):  # the source has no address of this family
            routes.append(Route(family, address, await _look_up_source(source, family)))
    return routes


async def _look_up_source(source: str, family: int) -> tuple[Any, ...] | None:
    if not source:
        return None
    found = await trio.socket.getaddrinfo(source, 0, family, socket.SOCK_STREAM)
    return found[0][-1]


class Dialing:
    """Tries the routes to one host in their order."""

    def __init__(self, host: str, routes: Iterable[Route]) -> None:
        self.host = host
        self._routes = deque(routes)
        self.error = f"no address of {host} accepts connections"
        self.is_refused = False
        """Whether any address has refused the connection, a sign that the peer's process has exited."""

    def try_next(self) -> socket.socket | None:
        """Begin to connect. The socket becomes writable with the result. None if no route is left."""
        while self._routes:
            try:
                return _begin(self._routes.popleft())
            except OSError as error:
                self._note(error.errno or 0)
            except OverflowError:  # Python's error for a port above 65535
                self._note(errno.EINVAL)
        return None

    def has_connected(self, sock: socket.socket) -> bool:
        """Take the result from a socket that has become writable."""
        code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        self._note(code)
        return not code

    def _note(self, code: int) -> None:
        if code:
            self.error = os.strerror(code)
            self.is_refused |= code == errno.ECONNREFUSED


def _begin(route: Route) -> socket.socket:
    """Start a non-blocking connect, and return its socket. Raises OSError if it fails at once."""
    sock = socket.socket(route.family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if route.source is not None:
            sock.bind(route.source)
        code = sock.connect_ex(route.address)
        if code not in (0, errno.EINPROGRESS):
            raise OSError(code, os.strerror(code))
    except BaseException:
        sock.close()
        raise
    return sock
