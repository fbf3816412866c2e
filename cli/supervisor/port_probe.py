"""Finds out whether another program has a port, for `shoal up`, `shoal run` and the Python API.

A successful bind does not prove that a port is free. `localhost` often resolves to ::1 first, so a server
there would get the clients of a node on 127.0.0.1, and their FLUSHALL. And macOS lets a node bind one address
while another program listens on the wildcard. So the probe also connects, and covers both loopback addresses.
"""

from __future__ import annotations

import errno
import os
import socket
from contextlib import suppress

from shoal.cli.network.addresses import LOCAL_HOST

IN_USE = os.strerror(errno.EADDRINUSE)

_LOOPBACK = (LOCAL_HOST, "::1")
_REACHED_AS_LOCALHOST = (LOCAL_HOST, "0.0.0.0", "::")
_CONNECT_TIMEOUT = 0.1
"""The kernel answers at once, unless a firewall drops the packet."""


def find_conflict(host: str, port: int) -> str | None:
    """Return the address on which another program has the port, or None if a node on `host` can take it.

    Raises OSError if the node could not bind it for another reason.
    """
    bound = _bind(host, port)
    if bound is None:
        return host
    addresses = _LOOPBACK if bound in _REACHED_AS_LOCALHOST else (bound,)
    for address in addresses:
        with suppress(OSError):  # the machine has no IPv6
            if _bind(address, port) is None or _accepts_connections(address, port):
                return address
    return None


def is_bound(port: int) -> bool:
    """Whether a program has this port on the loopback address. This connects to nothing."""
    try:
        return _bind(LOCAL_HOST, port) is None
    except OSError:
        return False


def _bind(host: str, port: int) -> str | None:
    """Bind the port for a moment. Returns the IP address of `host`, or None if the port is in use."""
    with _socket_for(host) as probe:
        # Like the server, ignore connections of an earlier run that are in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as problem:
            if problem.errno == errno.EADDRINUSE:
                return None
            raise
        return str(probe.getsockname()[0])


def _accepts_connections(address: str, port: int) -> bool:
    with _socket_for(address) as probe:
        probe.settimeout(_CONNECT_TIMEOUT)
        # A socket that happens to get this very port as its source connects to itself.
        return probe.connect_ex((address, port)) == 0 and probe.getsockname()[1] != port


def _socket_for(host: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
