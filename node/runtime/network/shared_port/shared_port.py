"""Gets the sockets of the shared port, passes them on, and accepts clients when it is this node's turn.

All nodes of a local cluster listen on this one plain port. A node's *own* port is the plain port in its
configuration, which may be the shared one. The nodes publish their ranks in a file, the *roster*
(`roster.py`), and only the running node with the lowest rank accepts.
"""

from __future__ import annotations

import socket
from functools import partial

import trio

from shoal.node.runtime.disk.aof_loader import LoadingFailed
from shoal.node.runtime.network.listener import ACCEPT_SECONDS, RETRY_AFTER_S, accept_forever, accept_some
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.shared_port.descriptors import fetch, offer, shortest_path
from shoal.node.runtime.network.shared_port.request import SharingRequest
from shoal.node.runtime.network.shared_port.roster import Roster
from shoal.node.runtime.network.sockets import ListeningFailed, listen_for_clients
from shoal.node.runtime.network.tls.clients import TlsClients
from shoal.node.runtime.process.log import Log
from shoal.node.server.server_session import PlainSession

_START_SECONDS = 3.0
"""Ample time for a node that has just bound the port to offer it."""


class SharedPort:
    """One node's part in the shared port."""

    def __init__(self, request: SharingRequest, reactor: Reactor, tls_clients: TlsClients, log: Log) -> None:
        self._request = request
        self._reactor = reactor
        self._log = log
        self._server = reactor.server
        self._nursery = reactor.nursery
        self._is_tls = request.attribute == "cluster_plain_tls_port"
        self._admit = partial(tls_clients.accept if self._is_tls else reactor.accept, kind=PlainSession)
        self._path = shortest_path(request.path)
        self._roster: Roster | None = None
        """None until the node has joined, and if the port cannot be shared."""
        self._faults = (False, 0)
        """The simulated faults: whether this node is paused, and how many nodes it cannot reach."""
        self._refusal = ""
        """Why the last attempt to bind the port has failed, if it has."""

    async def start(self) -> None:
        """Join the shared port. If that takes too long, log a warning and go on in the background.

        Raises LoadingFailed if another program has the port, and it is this node's own plain port. Any other
        node keeps trying, since it can serve its other ports meanwhile.
        """
        done = trio.Event()
        self._nursery.start_soon(self._join, done)
        with trio.move_on_after(_START_SECONDS):
            await done.wait()
            return
        if self._refusal and self._own_port == self._request.port:
            raise LoadingFailed(self._refusal)
        reason = self._refusal or "the other nodes do not answer"
        self._log.warning(f"Still waiting for the shared port {self._request.port}: {reason}")

    def note_faults(self, *, is_paused: bool, unreachable: int) -> None:
        """Let the nodes with fewer simulated faults go first."""
        self._faults = is_paused, unreachable
        self._enter_rank()

    async def _join(self, done: trio.Event) -> None:
        """Retry until this node has the sockets, then start accepting and set `done`."""
        while True:
            self._refusal = ""
            try:
                listening = await self._get_sockets()
                break
            except ListeningFailed as error:
                self._refusal = str(error)
            await trio.sleep(RETRY_AFTER_S)
        for sock in listening:
            self._nursery.start_soon(self._accept_in_turn, sock)
        done.set()

    async def _get_sockets(self) -> list[socket.socket]:
        """Fetch the listening sockets from another node, or else bind and offer them.

        If they cannot be offered, only the node whose own plain port this is keeps them. Raises
        ListeningFailed.
        """
        config = self._server.config
        port = self._request.port
        if (shared := await fetch(self._path)) is None:
            listening = listen_for_clients(config, config.bind, port)
            try:
                shared = offer(self._path, listening)
            except OSError as error:  # some file systems have no sockets
                self._log.warning(f"The nodes cannot share port {port} through {self._request.path}: {error}")
                while listening and self._own_port != port:
                    listening.pop().close()
                return listening
        self._roster = Roster(shared.roster)
        self._nursery.start_soon(accept_forever, shared.meeting, shared.send_to)
        return shared.listening

    async def _accept_in_turn(self, listening: socket.socket) -> None:
        """Accept clients on one socket whenever it is this node's turn. Runs until it is cancelled.

        A node that is fit (see `_enter_rank`) sleeps until a client connects. Any other polls, so that it
        publishes its recovery.
        """
        while True:
            if not self._enter_rank():
                self._accept(listening)  # it may be our turn if no other node is fit either
            elif self._is_tls:  # handshakes are tasks too, so a task cannot outrun them
                await trio.lowlevel.wait_readable(listening)
                if self._enter_rank() and self._accept(listening):
                    continue
            else:
                await self._accept_in_reactor(listening)
            await trio.sleep(RETRY_AFTER_S)

    async def _accept_in_reactor(self, listening: socket.socket) -> None:
        """Let the reactor accept clients, until this node is unfit or leaves one waiting.

        Waking a task for each client would cost more than serving it.
        """
        ended = trio.Event()

        def on_client() -> None:
            if not (self._enter_rank() and self._accept(listening)):
                self._reactor.unregister(listening)
                ended.set()

        self._reactor.register(listening, on_client)
        await ended.wait()

    def _accept(self, listening: socket.socket) -> bool:
        """Accept a batch of clients. Return False if it is another node's turn, or resources ran out.

        A node without a plain port of its own closes them at once.
        """
        if self._roster is not None and not self._roster.is_my_turn():
            return False
        config = self._server.config
        limit = (
            config.max_new_tls_connections_per_cycle if self._is_tls else config.max_new_connections_per_cycle
        )
        return accept_some(
            listening, self._admit if self._own_port else socket.socket.close, limit, ACCEPT_SECONDS
        )

    def _enter_rank(self) -> bool:
        """Publish this node's rank in the roster, and return whether the node is fit.

        A fit node has loaded its data, is in the cluster, and takes plain clients. The lowest rank accepts: a
        node that is not paused, then a fit one, then the least partitioned, then the one with the nearest
        port.
        """
        cluster = self._server.cluster
        own_port = self._own_port
        is_member = cluster is not None and (len(cluster.view.nodes) > 1 or cluster.view.myself.owns_slots)
        is_fit = bool(is_member and own_port and not self._server.loading)
        is_paused, unreachable = self._faults
        if self._roster is not None:
            distance = abs(own_port - self._request.port)
            self._roster.enter((int(is_paused), int(not is_fit), unreachable, distance))
        return is_fit

    @property
    def _own_port(self) -> int:
        """This node's configured plain port, or 0 if it has none."""
        return int(getattr(self._server.config, self._request.attribute))
