"""Accepts TLS clients. Only the handshake has a task of its own; after it, the reactor serves the client."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import trio

from shoal.node.runtime.network.connection import Connection
from shoal.node.runtime.network.listener import address_of
from shoal.node.runtime.network.reactor import Reactor
from shoal.node.runtime.network.tls.certificates import Certificates
from shoal.node.runtime.network.unknown_peers import RefusalLog, UnknownPeers, peer_ip
from shoal.node.runtime.process.file_limit import is_kept_for_files
from shoal.node.runtime.process.log import Log
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.runtime.network.tls.tls_socket import TlsContext, TlsSocket

HANDSHAKE_SECONDS = 30
MAX_HANDSHAKES = 1000
STEPS_PER_HANDSHAKE = 3
"""A handshake computes once for each flight of messages from the client."""


class TlsConnection(Connection):
    """A client whose descriptor must not be read or written directly."""

    __slots__ = ()

    def __init__(self, sock: TlsSocket, session: Session) -> None:
        super().__init__(sock, session)
        self.receive = sock.receive_request
        session.is_tls = True


class TlsClients:
    """The handshakes in progress on `tls-port`."""

    def __init__(self, reactor: Reactor, certificates: Certificates, log: Log) -> None:
        self._reactor = reactor
        self._config = reactor.server.config
        self._certificates = certificates
        self._refusals = RefusalLog(log.warning)
        self._handshakes = UnknownPeers(MAX_HANDSHAKES)
        self._pace = trio.CapacityLimiter(STEPS_PER_HANDSHAKE)
        """Limits how many steps of handshakes compute before the established clients are served again."""

    def accept(self, sock: socket.socket, *, kind: type[ServerSession] = ServerSession) -> None:
        """Start the handshake on a connected, non-blocking socket."""
        if is_kept_for_files(sock):  # the last descriptors are reserved for files
            self._handshakes.close_oldest()
            sock.close()
            return
        self._pace.total_tokens = STEPS_PER_HANDSHAKE * self._config.max_new_tls_connections_per_cycle
        self._reactor.nursery.start_soon(self._run_handshake, sock, self._certificates.contexts.clients, kind)

    async def _run_handshake(
        self, plain: socket.socket, context: TlsContext, kind: type[ServerSession]
    ) -> None:
        """Run one client's handshake and admit it. A failure is logged, and a timeout is not.

        The handshake is also cancelled if it is the oldest when too many are in progress.
        """
        ip = peer_ip(plain)
        address = address_of(plain, peer=True)  # the client may send its commands and close before the end
        with trio.move_on_after(HANDSHAKE_SECONDS) as scope:
            self._handshakes.add(scope.cancel)
            try:
                sock = await context.secure(plain, pace=self._pace)
            except OSError as error:
                self._refusals.report(f"Error accepting a client connection from {ip}: {error}")
            else:
                self._admit(sock, kind, address)
            finally:
                self._handshakes.discard(scope.cancel)

    def _admit(self, sock: TlsSocket, kind: type[ServerSession], address: str) -> None:
        """Hand a client to the reactor, and log it in if its certificate names a user."""
        names = user_names(sock, self._config.tls_auth_clients_user)
        session = self._reactor.accept(
            sock, lambda _, session: TlsConnection(sock, session), kind=kind, address=address
        )
        if session is not None and names:
            self._reactor.server.acl.authenticate_by_certificate(session, names)


def user_names(sock: TlsSocket, field: str) -> list[bytes]:
    """The names in the client's verified certificate. `field` is the value of `tls-auth-clients-user`."""
    if field == "off":
        return []
    try:
        certificate = sock.getpeercert() or {}
    except (OSError, ValueError):  # the client is gone, or a name cannot be decoded
        return []
    if field == "URI":
        names = [str(entry[1]) for entry in certificate.get("subjectAltName", ()) if entry[0] == "URI"]
    else:
        subject = [entry for part in certificate.get("subject", ()) for entry in part]
        names = [entry[1] for entry in subject if entry[0] == "commonName"][:1]
    return [name.encode() for name in names]
