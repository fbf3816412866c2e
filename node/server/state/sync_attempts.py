"""Which replicas of a cluster primary have been refused, as for a wrong password."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from typing import TYPE_CHECKING

from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.cluster.state.node import Node


class SyncAttempts:
    """The connection on which each replica last began its handshake, until that leads to a sync.

    A replica gives up the connection at the first error. So if that is closed, it was refused.
    """

    def __init__(self, open_sessions: Container[int]) -> None:
        self._open_sessions = open_sessions
        self._session_ids: dict[str, int] = {}
        """By the replica's node ID."""

    def note(self, session: Session, options: Sequence[bytes], replicas: Iterable[Node]) -> None:
        """Record an attempt if these options of a REPLCONF, even a rejected one, name one of `replicas`."""
        values = dict(zip(options[::2], options[1::2], strict=False))
        host = session.address.rpartition(":")[0].strip("[]")
        for node in replicas:
            ports = (b"%d" % node.tcp_port, b"%d" % node.tls_port)
            has_address = node.ip == host and values.get(b"listening-port") in ports
            if has_address or values.get(b"set-cluster-node-id") == node.id.encode():
                self._session_ids[node.id] = session.id

    def forget(self, session: Session) -> None:
        """Drop a connection's attempt, because it has succeeded, or because a retry may succeed."""
        attempts = self._session_ids.items()
        self._session_ids = {node_id: each for node_id, each in attempts if each != session.id}

    def was_refused(self, node: Node) -> bool:
        session_id = self._session_ids.get(node.id)
        return session_id is not None and session_id not in self._open_sessions
