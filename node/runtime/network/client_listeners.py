"""Accepts clients, and rebinds the listening sockets when `port` or `bind` changes."""

from __future__ import annotations

import socket
from collections.abc import Callable

import trio

from shoal.node.runtime.network.listener import accept_forever
from shoal.node.runtime.network.sockets import ListeningFailed, listen_for_clients
from shoal.node.server.config.config import Config


class ClientListeners:
    """Runs one accept task per listening socket. Only TCP sockets can be rebound."""

    def __init__(
        self,
        config: Config,
        nursery: trio.Nursery,
        sockets: list[socket.socket],
        on_accept: Callable[[socket.socket], None],
    ) -> None:
        self.config = config
        self.nursery = nursery
        self.on_accept = on_accept
        self._sockets = [sock for sock in sockets if sock.family != socket.AF_UNIX]
        self._port, self._bind = config.port, config.bind
        for sock in sockets:
            nursery.start_soon(self._accept, sock)

    def rebind(self) -> None:
        """Listen on the configured addresses, or raise ListeningFailed and keep the old ones.

        On a new port, the new sockets open before the old ones close. On the same port they may conflict, so
        the old ones close first and are reopened on failure.
        """
        port, bind = self.config.port, self.config.bind
        if (port, bind) == (self._port, self._bind):
            return
        if port != self._port:
            opened = listen_for_clients(self.config, bind, port)
            self._close()
        else:
            self._close()
            try:
                opened = listen_for_clients(self.config, bind, port)
            except ListeningFailed:
                self._open(listen_for_clients(self.config, self._bind, port))
                raise
        self._port, self._bind = port, bind
        self._open(opened)

    def _open(self, sockets: list[socket.socket]) -> None:
        self._sockets = sockets
        for sock in sockets:
            self.nursery.start_soon(self._accept, sock)

    def _close(self) -> None:
        for sock in self._sockets:
            trio.lowlevel.notify_closing(sock)
            sock.close()
        self._sockets = []

    async def _accept(self, listening: socket.socket) -> None:
        """Accept until the socket is closed."""
        try:
            await accept_forever(listening, self.on_accept)
        except (trio.ClosedResourceError, OSError, ValueError):
            if listening.fileno() != -1:
                raise
