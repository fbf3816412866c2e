"""A network between local nodes that can be cut without privileges.

Each node announces the ports of its proxies, so the cluster bus and replication pass through this process.
Each node also connects from its own loopback address, which tells a proxy where a connection comes from.

A cut holds back bytes instead of dropping them, because TCP delivers them when the network returns.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable
from contextlib import suppress

import trio

from shoal.cli.network.addresses import LOCAL_HOST

Direction = tuple[str, str]
"""The source addresses of the sending node and the receiving node."""

_RECEIVE_BYTES = 65536
_BULK_BYTES = 16384
"""A ping or a handshake is smaller."""


class Network:
    """The proxies of all nodes. They run in `nursery`."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._listeners: dict[int, trio.socket.SocketType] = {}
        self._cut: set[Direction] = set()
        self._bulk_delays: dict[Direction, float] = {}
        self._healed = trio.Event()

    def cut(self, directions: Iterable[Direction]) -> None:
        self._cut.update(directions)

    def delay_bulk(self, direction: Direction, seconds: float) -> None:
        """Hold back each large read for this long, as a slow receiver does."""
        self._bulk_delays[direction] = seconds

    def heal(self) -> None:
        self._bulk_delays.clear()
        self._cut.clear()
        self._healed.set()
        self._healed = trio.Event()

    def open_proxy(self, port: int, node_port: int, node_ip: str) -> None:
        """Forward `port` to `node_port`. `node_ip` is that node's source address."""
        listener = trio.socket.from_stdlib_socket(socket.create_server((LOCAL_HOST, port)))
        self._listeners[port] = listener
        self._nursery.start_soon(self._accept, listener, node_port, node_ip)

    def close_proxy(self, port: int) -> None:
        """Refuse new connections, as the port of a dead process does."""
        self._listeners.pop(port).close()

    async def _accept(self, listener: trio.socket.SocketType, node_port: int, node_ip: str) -> None:
        with listener, suppress(trio.ClosedResourceError):
            while listener.fileno() != -1:
                try:
                    caller, (caller_ip, _) = await listener.accept()
                except OSError as problem:
                    if problem.errno not in (errno.ECONNABORTED, errno.EBADF):  # EBADF: just closed
                        raise
                else:
                    self._nursery.start_soon(self._relay, caller, caller_ip, node_port, node_ip)

    async def _relay(
        self, caller: trio.socket.SocketType, caller_ip: str, node_port: int, node_ip: str
    ) -> None:
        with caller, trio.socket.socket() as node, suppress(OSError):
            await node.connect((LOCAL_HOST, node_port))
            near = trio.SocketStream(caller)
            far = trio.SocketStream(node)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._forward, near, far, (caller_ip, node_ip), nursery.cancel_scope)
                nursery.start_soon(self._forward, far, near, (node_ip, caller_ip), nursery.cancel_scope)

    async def _forward(
        self, source: trio.SocketStream, sink: trio.SocketStream, direction: Direction, both: trio.CancelScope
    ) -> None:
        """Copy one direction of a connection, holding data back while it is cut or slowed."""
        while True:
            try:
                data = await source.socket.recv(_RECEIVE_BYTES)
            except OSError:
                data = b""
            if len(data) >= _BULK_BYTES and direction in self._bulk_delays:
                with trio.move_on_after(self._bulk_delays[direction]):
                    await self._healed.wait()
            while direction in self._cut:  # the end of the connection is held back too
                await self._healed.wait()
            if not data:
                both.cancel()
                return
            with suppress(trio.BrokenResourceError):  # the other direction passes the error on
                await sink.send_all(data)
