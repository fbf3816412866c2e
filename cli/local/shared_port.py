"""Asks the nodes to share the port of the cluster's URL. `node/runtime/network/shared_port/` says how."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from shoal.cli.errors import CliError
from shoal.cli.local.state import LocalCluster, locked, require_state

SOCKET_FILE = "plain.sock"
PRIMARY_SOCKET_FILE = "primary.sock"


def sharing_variables(directive: str, port: int, directory: Path) -> dict[str, str]:
    """Return the environment that makes nodes share a plain port.

    Of the nodes that work, the one whose own port of this directive is closest gets the new clients.
    """
    return {"SHOAL_SHARED_PORT": f"{directive} {port} {directory.absolute() / SOCKET_FILE}"}


def primary_endpoint_variables(port: int, directory: Path) -> dict[str, str]:
    """Return the environment that makes embedded nodes share a port on which only the primary accepts."""
    return {"SHOAL_PRIMARY_ENDPOINT": f"{port} {directory.absolute() / PRIMARY_SOCKET_FILE}"}


def is_sharing(cluster: LocalCluster) -> bool:
    """Whether running nodes hold the port together. Those of earlier releases do not."""
    return bool(cluster.alive) and Path(cluster.directory, SOCKET_FILE).is_socket()


def remove_unused_socket(directory: Path) -> None:
    """Delete the shared port's Unix socket once no node runs.

    Many programs cannot copy or archive a folder that holds a socket.
    """
    with suppress(CliError, OSError):
        if (path := directory / SOCKET_FILE).is_socket():
            with locked(directory):
                if not require_state(directory).alive:
                    path.unlink()
