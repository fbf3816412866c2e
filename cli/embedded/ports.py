"""Reserves ports for a node, so that it keeps its address while it is down."""

from __future__ import annotations

import socket
import sys
from contextlib import ExitStack

from shoal.cli.network.addresses import LOCAL_HOST


def reserve_port(cleanup: ExitStack) -> int:
    """Return a free port, and keep the system from handing it out again until `cleanup` ends.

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
