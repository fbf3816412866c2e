"""Reserves ports for a node, so that it keeps its address while it is down."""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack

from shoal.cli.errors import CliError
from shoal.cli.network.addresses import LOCAL_HOST
from shoal.cli.supervisor.port_probe import IN_USE, find_conflict

_MAX_ATTEMPTS = 100


def reserve_port(cleanup: ExitStack, wanted: int = 0) -> int:
    """Return the wanted port, or for 0 any free one. Raises CliError if another program has it."""
    for _ in range(1 if wanted else _MAX_ATTEMPTS):
        port = wanted or _hold_ephemeral_port(cleanup)
        conflict = find_conflict(LOCAL_HOST, port)
        if conflict is None:
            if wanted:
                _hold_fixed_port(cleanup, port)
            return port
    raise CliError(
        f"port {port} on {conflict} cannot be used ({IN_USE}); stop what uses it, or choose another port"
    )


def _hold_fixed_port(cleanup: ExitStack, port: int) -> None:
    """Keep the system from handing this port out as a free one. See `_hold_ephemeral_port`."""
    if sys.platform == "linux":
        holder = cleanup.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((LOCAL_HOST, port))


def _hold_ephemeral_port(cleanup: ExitStack) -> int:
    """Get a port from the system, and keep that from handing it out again until `cleanup` ends.

    On Linux, a bound socket that does not listen refuses connections, and the node can still bind the port.
    Other systems would refuse the node, so there the port is not held.
    """
    holder = cleanup.enter_context(socket.socket())
    holder.bind((LOCAL_HOST, 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    port: int = holder.getsockname()[1]
    if sys.platform != "linux":
        holder.close()
    return port
