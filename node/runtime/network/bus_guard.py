"""Authenticates the peer of a new bus link: with `tls-cluster`, with `cluster-secret`, or with both."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING

import trio

from shoal.node.runtime.network.tls.certificates import Certificates
from shoal.node.runtime.network.unknown_peers import RefusalLog, peer_ip
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config

if TYPE_CHECKING:
    from shoal.cluster.bus.link_secret import LinkSigner

HANDSHAKE_STEPS_PER_WAKE = 4


class BusGuard:
    def __init__(self, config: Config, certificates: Certificates, log: Log) -> None:
        self._config = config
        self._certificates = certificates
        self._refusals = RefusalLog(log.warning)
        self._pace = trio.CapacityLimiter(HANDSHAKE_STEPS_PER_WAKE)
        """Limits how many steps of inbound TLS handshakes compute before the clients are served again."""

    @property
    def is_on(self) -> bool:
        """Whether a new link has to authenticate."""
        return bool(self._config.tls_cluster or self._config.cluster_secret)

    async def authenticate(
        self, sock: socket.socket, host: str | None
    ) -> tuple[socket.socket, LinkSigner | None]:
        """Return the socket to use from now on, and the signer of its packets if there is a secret.

        `host` is None for an inbound link. The socket is closed on OSError or cancellation. A peer that has
        only hung up (ConnectionAbortedError) is not logged.
        """
        peer = f"from {peer_ip(sock)}" if host is None else f"to {host}"
        try:
            if self._config.tls_cluster and host is None:
                sock = await self._certificates.contexts.bus.secure(sock, pace=self._pace)
            elif self._config.tls_cluster:
                sock = await self._certificates.contexts.outbound.secure(sock, host=host)
            return sock, await self._prove_secret(sock, is_dialler=host is not None)
        except BaseException as error:
            sock.close()
            if isinstance(error, OSError) and not isinstance(error, ConnectionAbortedError):
                self._refusals.report(f"Cluster bus link {peer} failed to authenticate: {error}")
            raise

    async def _prove_secret(self, sock: socket.socket, *, is_dialler: bool) -> LinkSigner | None:
        """Run the `cluster-secret` handshake and return the signer, or None if no secret is set."""
        secrets = [secret.encode("utf-8", "surrogateescape") for secret in self._config.cluster_secret]
        if not secrets:
            return None
        from shoal.node.runtime.network.secret_handshake import as_dialler, as_listener

        return await (as_dialler if is_dialler else as_listener)(sock, secrets)
