"""`port 0` on a node that has no other way to accept clients: the system chooses the port."""

from __future__ import annotations

import socket

from shoal.node.server.config.config import Config


def choose_free_ports(config: Config) -> bool:
    """Fill in the ports, and return True, if the node would otherwise listen nowhere.

    With a Unix socket or a TLS port, `port 0` turns plain TCP off, as in Redis.
    """
    if config.port or config.unixsocket or config.tls_port:
        return False
    with socket.socket() as clients, socket.socket() as bus:
        clients.bind(("", 0))
        config.port = clients.getsockname()[1]
        if config.cluster_enabled and not config.cluster_port:
            bus.bind(("", 0))
            config.cluster_port = bus.getsockname()[1]
    return True
