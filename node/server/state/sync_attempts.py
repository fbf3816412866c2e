"""Which replicas a stopping primary has refused, as for a wrong password, so that it need not wait."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from shoal.node.server.state.client_pause import Pause
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


class SyncAttempts:
    """The handshakes of replicas since a shutdown has paused writes, and which of them were refused.

    An earlier refusal proves nothing, because the password may have been corrected since. A replica tries
    again within a second. Nor is a closed connection a refusal: the network may have broken it.
    """

    def __init__(self, pause: Pause) -> None:
        self._pause = pause
        self._session_ids: dict[str, int] = {}
        """The connection of each replica's latest handshake, by its node ID."""
        self._refused_sessions: set[int] = set()

    def clear(self) -> None:
        self._session_ids.clear()
        self._refused_sessions.clear()

    def note(self, session: Session, options: Sequence[bytes], replicas: Iterable[Node]) -> None:
        """Record an attempt if these options of a REPLCONF, even a rejected one, name one of `replicas`."""
        if not self._pause.shutdown_until_ms:
            return
        values = dict(zip(options[::2], options[1::2], strict=False))
        host = session.address.rpartition(":")[0].strip("[]")
        for node in replicas:
            ports = (b"%d" % node.tcp_port, b"%d" % node.tls_port)
            has_address = node.ip == host and values.get(b"listening-port") in ports
            if has_address or values.get(b"set-cluster-node-id") == node.id.encode():
                self._session_ids[node.id] = session.id

    def note_refusal(self, session: Session) -> None:
        """Record an error that a retry would get too. A replica names itself only after its AUTH."""
        if self._pause.shutdown_until_ms:
            self._refused_sessions.add(session.id)

    def was_refused(self, node: Node) -> bool:
        return self._session_ids.get(node.id) in self._refused_sessions
