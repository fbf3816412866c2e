"""Accepts clients, and rebinds the listening sockets when `port`, `tls-port` or `bind` changes."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import suppress

import trio

from shoal.node.runtime.network.listener import accept_forever
from shoal.node.runtime.network.sockets import ListeningFailed, Sockets, listen_for_clients
from shoal.node.server.config.config import Config

OnAccept = Callable[[socket.socket], object]


class ClientListeners:
    """Runs one accept task per listening socket. Only TCP sockets can be rebound."""

    def __init__(
        self, config: Config, nursery: trio.Nursery, sockets: Sockets, on_plain: OnAccept, on_tls: OnAccept
    ) -> None:
        self._config = config
        self._plain = _Port(config, nursery, on_plain, lambda: config.max_new_connections_per_cycle)
        self._tls = _Port(config, nursery, on_tls, lambda: config.max_new_tls_connections_per_cycle)
        self._plain.serve(sockets.clients, config.bind, config.port)
        self._tls.serve(sockets.tls, config.bind, config.tls_port)

    def rebind(self) -> None:
        """Listen on the configured addresses, or raise ListeningFailed and keep the old ones."""
        config = self._config
        moves = [(self._plain, config.port), (self._tls, config.tls_port)]
        if config.port and config.port == self._tls.number:  # TLS has to give up the port first
            moves.reverse()
        (first, first_number), (second, second_number) = moves
        before = first.bind, first.number
        first.move(config.bind, first_number)
        try:
            second.move(config.bind, second_number)
        except ListeningFailed:
            first.move(*before)
            raise


class _Port:
    """The listening sockets for one kind of client."""

    def __init__(
        self, config: Config, nursery: trio.Nursery, on_accept: OnAccept, per_wake: Callable[[], int]
    ) -> None:
        self._config = config
        self._nursery = nursery
        self._on_accept = on_accept
        self._per_wake = per_wake
        self._sockets: list[socket.socket] = []
        self.bind: tuple[str, ...] = ()
        self.number = 0

    def serve(self, sockets: list[socket.socket], bind: tuple[str, ...], number: int) -> None:
        self.bind, self.number = bind, number
        self._sockets = [sock for sock in sockets if sock.family != socket.AF_UNIX]
        for sock in sockets:
            self._nursery.start_soon(self._accept, sock)

    def move(self, bind: tuple[str, ...], number: int) -> None:
        """Listen on other addresses, or raise ListeningFailed and keep the old ones.

        On a new port, the new sockets open before the old ones close. On the same port they may conflict, so
        the old ones close first and are reopened on failure.
        """
        if (bind, number) == (self.bind, self.number):
            return
        if number != self.number:
            opened = listen_for_clients(self._config, bind, number)
            self._close()
        else:
            self._close()
            try:
                opened = listen_for_clients(self._config, bind, number)
            except ListeningFailed:
                self.serve(listen_for_clients(self._config, self.bind, number), self.bind, number)
                raise
        self.serve(opened, bind, number)

    def _close(self) -> None:
        for sock in self._sockets:
            trio.lowlevel.notify_closing(sock)
            sock.close()
        self._sockets = []

    async def _accept(self, listening: socket.socket) -> None:
        """Accept until the socket is closed."""
        with suppress(trio.ClosedResourceError):
            await accept_forever(listening, self._on_accept, self._per_wake)
