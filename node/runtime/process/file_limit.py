"""The limit on open files, which clients, links to other nodes and the node's own files share.

How it arises: clients leak connections, and each node of a cluster takes several descriptors for links.
Why it matters: without a descriptor, a snapshot or a save of nodes.conf fails, and the node refuses writes.
The rule has three parts:

- The process takes its whole hard limit, which usually leaves room for everything.
- `maxclients` is lowered until it fits beside a reserve, which grows with the cluster.
- No connection keeps one of the highest descriptors. The kernel hands out the lowest free one, so files get
  those however many connections MIGRATE, queries for all shards, the proxy or strangers open.
"""

from __future__ import annotations

import resource
import socket
import sys
from contextlib import suppress

from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config

RESERVED_FILES = 32
"""For everything on a lone node that is not a client: listening sockets, snapshots, the log."""
MAX_HTTP_CONNECTIONS = 32
LINKS_PER_PEER = 4
"""Two on the bus, one for shared state, and one for queries or a migration."""
KEPT_FOR_FILES = 16
"""How many of the highest descriptors no connection may keep."""
KEPT_FROM_THE_BUS = 8
"""The bus may take some of them, because a node without its links counts as failed."""


def limit_clients(config: Config, log: Log, peers: int = 0) -> None:
    """Raise the open-file limit to fit `maxclients`, or lower `maxclients` to fit, and log that once."""
    possible = max(1, allow_configured_clients(config, peers))
    if possible >= config.maxclients:
        return
    if "maxclients" not in config.overridden:
        outlook = " It falls further as nodes join." if config.cluster_enabled else ""
        log.warning(
            f"maxclients has been reduced to {possible}, because the system allows too few open files for"
            f" {config.maxclients}.{outlook} Raise 'ulimit -n' for more."
        )
    config.override("maxclients", possible)


def allow_configured_clients(config: Config, peers: int = 0) -> int:
    """Raise the open-file limit to fit `maxclients` and the reserve. Return how many clients fit.

    `peers` is the number of other nodes. The proxy of a plain port may open a link to a primary for each
    client, so a node with such a port counts a client as two files.
    """
    files_per_client = 2 if config.cluster_plain_port or config.cluster_plain_tls_port else 1
    reserved = RESERVED_FILES
    if config.metrics_port:
        reserved += MAX_HTTP_CONNECTIONS
    if peers:
        reserved += KEPT_FOR_FILES + LINKS_PER_PEER * peers  # the bus and nodes.conf use up the usual margin
    return allow_clients(files_per_client * config.maxclients, reserved) // files_per_client


def allow_clients(count: int, reserved: int = RESERVED_FILES) -> int:
    """Raise the open-file limit to fit `count` clients. Return how many fit, at most `count`."""
    _raise_limit(count + reserved)
    return min(count, _soft_limit() - reserved)


def is_kept_for_files(sock: socket.socket, kept: int = KEPT_FOR_FILES) -> bool:
    """Whether a new connection has got one of the highest descriptors, and must be closed."""
    return sock.fileno() >= _soft_limit() - kept


def _raise_limit(needed: int) -> None:
    """Raise the soft limit to the hard one. If that is below `needed`, raise both if permitted."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard == resource.RLIM_INFINITY:  # as on macOS, where the soft limit must be finite
        candidates = [(2 * needed, hard), (needed, hard)]
    elif hard < needed:
        candidates = [(2 * needed, 2 * needed), (needed, needed), (hard, hard)]
    else:
        candidates = [(hard, hard), (needed, hard)]
    for soft, hard in candidates:
        if soft <= _soft_limit():
            return
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def _soft_limit() -> int:
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if soft == resource.RLIM_INFINITY else soft
