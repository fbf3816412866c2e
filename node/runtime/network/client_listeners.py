"""Accepts clients, and rebinds the listening sockets when a port or `bind` changes."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial

import trio

from shoal.node.runtime.network.listener import (
    ACCEPT_SECONDS,
    RETRY_AFTER_S,
    accept_forever,
    accept_some,
    set_client_options,
)
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.sockets import ListeningFailed, Sockets, listen_for_clients
from shoal.node.runtime.network.tls.clients import TlsClients

OnSocket = Callable[[socket.socket], object]


class ClientListeners:
    """The listening sockets for clients. Only TCP sockets can be rebound."""

    def __init__(self, reactor: Reactor, sockets: Sockets, tls_clients: TlsClients) -> None:
        self._reactor, self._tls_clients = reactor, tls_clients
        self._config = config = reactor.server.config
        self._plain = _Port(reactor, self._watch)
        self._tls = _Port(reactor, partial(self._start_task, tls_clients.accept))
        self._sentinel = _Port(reactor, partial(self._start_task, self._accept_as_sentinel))
        self._plain.serve(sockets.clients, config.bind, config.port)
        self._tls.serve(sockets.tls, config.bind, config.tls_port)
        self._sentinel.serve(sockets.sentinel, config.bind, config.cluster_sentinel_port)

    def rebind(self) -> None:
        """Listen on the configured addresses, or raise ListeningFailed and keep the old ones."""
        config = self._config
        moves = [(self._plain, config.port), (self._tls, config.tls_port)]
        if config.port and config.port == self._tls.number:  # TLS has to give up the port first
            moves.reverse()
        with ExitStack() as undo:
            for port, number in (*moves, (self._sentinel, config.cluster_sentinel_port)):
                before = port.bind, port.number
                port.move(config.bind, number)
                undo.callback(port.move, *before)
            undo.pop_all()

    def apply_keepalive(self) -> None:
        for port in (self._plain, self._tls, self._sentinel):
            port.apply_keepalive()

    def _accept_as_sentinel(self, sock: socket.socket) -> None:
        """The Sentinel port takes the node's passwords, so it uses TLS if any port does."""
        if self._config.tls_port:
            self._tls_clients.accept(sock, as_sentinel=True)
        else:
            self._reactor.accept(sock, as_sentinel=True)

    def _watch(self, listening: socket.socket) -> None:
        self._reactor.register(listening, partial(self._accept_plain, listening))
        self._reactor.client_listeners.add(listening.fileno())

    def _accept_plain(self, listening: socket.socket) -> None:
        reactor, limit = self._reactor, self._config.max_new_connections_per_cycle
        if not accept_some(listening, reactor.accept, limit, ACCEPT_SECONDS):
            reactor.unregister(listening)
            reactor.nursery.start_soon(self._watch_later, listening)

    async def _watch_later(self, listening: socket.socket) -> None:
        await trio.sleep(RETRY_AFTER_S)
        if listening.fileno() != -1:
            self._watch(listening)

    def _start_task(self, on_client: OnSocket, listening: socket.socket) -> None:
        self._reactor.nursery.start_soon(self._accept_in_task, on_client, listening)

    async def _accept_in_task(self, on_client: OnSocket, listening: socket.socket) -> None:
        """Accept until the socket is closed. Handshakes are tasks too, so this cannot outrun them."""
        with suppress(trio.ClosedResourceError):
            await accept_forever(listening, on_client, lambda: self._config.max_new_tls_connections_per_cycle)


class _Port:
    """The listening sockets for one kind of client."""

    def __init__(self, reactor: Reactor, start_accepting: OnSocket) -> None:
        self._reactor = reactor
        self._config = reactor.server.config
        self._start_accepting = start_accepting
        self._sockets: list[socket.socket] = []
        self.bind: tuple[str, ...] = ()
        self.number = 0

    def serve(self, sockets: list[socket.socket], bind: tuple[str, ...], number: int) -> None:
        self.bind, self.number = bind, number
        self._sockets = [sock for sock in sockets if sock.family != socket.AF_UNIX]
        for sock in sockets:
            self._start_accepting(sock)

    def apply_keepalive(self) -> None:
        for sock in self._sockets:
            set_client_options(sock, self._config.tcp_keepalive)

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
            if sock.fileno() in self._reactor.callbacks:
                self._reactor.unregister(sock)
            trio.lowlevel.notify_closing(sock)
            sock.close()
        self._sockets = []
