"""The limit on open files, which bounds the number of clients."""

from __future__ import annotations

import resource
from contextlib import suppress

from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config

RESERVED_FILES = 32
"""For everything that is not a client: listening sockets, links, snapshots, the log."""
MAX_HTTP_CONNECTIONS = 32


def limit_clients(config: Config, log: Log) -> None:
    """Raise the open-file limit to fit `maxclients`, or lower `maxclients` to fit the limit."""
    wanted = config.maxclients
    config.maxclients = max(1, allow_configured_clients(config))
    if config.maxclients < wanted:
        log.warning(
            f"You requested maxclients of {wanted} requiring more open files than the system allows."
            f" maxclients has been reduced to {config.maxclients}; raise 'ulimit -n' for more."
        )


def allow_configured_clients(config: Config) -> int:
    """`allow_clients` for `maxclients`. A node with a plain port may open as many links again."""
    files = 2 if config.cluster_plain_port or config.cluster_plain_tls_port else 1
    return allow_clients(files * config.maxclients, serves_http=bool(config.metrics_port)) // files


def allow_clients(count: int, *, serves_http: bool = False) -> int:
    """Raise the open-file limit to fit `count` clients. Return how many fit, at most `count`.

    The hard limit is raised too if permitted. Otherwise the soft limit is raised to the hard limit.
    """
    reserved = RESERVED_FILES + (MAX_HTTP_CONNECTIONS if serves_http else 0)
    needed = count + reserved
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return count
    for limits in ((needed, max(hard, needed)), (hard, hard)):
        if limits[1] < hard:
            continue
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(limits[0], limits[1]), limits[1]))
            break
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return count if soft == resource.RLIM_INFINITY else min(count, soft - reserved)
