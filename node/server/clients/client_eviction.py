"""How much memory clients take, and `maxmemory-clients`: who is hung up on when it is too much in all.

A client takes memory for what came from it and has not been run, for what waits to be sent to it, and for
what is kept for it: a transaction's commands, watched keys, subscriptions, prefixes. With a limit set, the
sizes of those who said or were sent something in a turn are brought up to date before the next client has
its say and at the end, so that idle clients cost nothing; what makes for a large command is looked at
before it is run. If all together are too large, the largest go until they are not. Replicas and primaries
never do, nor does who asked for CLIENT NO-EVICT.
"""

from __future__ import annotations

from shoal.node.server.clients.client_memory import client_bytes
from shoal.node.server.context import ServerContext
from shoal.node.server.session import Session

LARGE_COMMAND_BYTES = 64 * 1024

EVICTED = "it takes the most memory of all clients, and together they exceed maxmemory-clients"


class ClientEviction:
    """The clients of one server, as far as there is a limit."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.limit = 0
        """Bytes for all together; 0: no limit."""
        self.touched: set[Session] = set()
        """Whose size may have changed in this turn."""
        self._sizes: dict[Session, int] = {}
        self._total = 0

    def apply_config(self) -> None:
        """`maxmemory-clients`, or what it is a part of, was set."""
        config = self._context.config
        limit = config.maxmemory_clients
        self.limit = limit if limit >= 0 else -limit * config.maxmemory // 100
        if self.limit:
            self.touched.update(self._context.sessions.values())
        else:
            self.touched, self._sizes, self._total = set(), {}, 0

    def forget(self, session: Session) -> None:
        """The client is gone."""
        self.touched.discard(session)
        self._total -= self._sizes.pop(session, 0)

    def before_input(self, session: Session, data: bytes) -> None:
        """Bytes came from a client: make room first for what those before it in this turn were answered.

        If the bytes are part of something large, there may be no room for that either.
        """
        self.enforce()
        self.touched.add(session)
        if session.parser.buffered + len(data) >= LARGE_COMMAND_BYTES and not _is_peer(session):
            self._measure(session, len(data))
            self._evict()

    def enforce(self) -> None:
        """Bring sizes up to date, and see whether they are too large together."""
        touched, self.touched = self.touched, set()
        for session in touched:
            if session.id in self._context.sessions and not _is_peer(session):
                self._measure(session)
        self._evict()

    def _evict(self) -> None:
        """Hang up on the largest clients as long as all together are too large."""
        if self._total <= self.limit:
            return
        for session in sorted(self._sizes, key=self._sizes.__getitem__, reverse=True):
            if session not in self.touched:
                self._measure(session)  # it may have taken some of what it was owed
            if self._total <= self.limit:
                return
            if not session.no_evict and not session.closing:
                self._context.statistics.clients_evicted += 1
                self._context.drop(session, EVICTED)
                self._measure(session)

    def _measure(self, session: Session, more: int = 0) -> None:
        size = 0 if session.closing else client_bytes(session) + more
        self._total += size - self._sizes.get(session, 0)
        self._sizes[session] = size


def _is_peer(session: Session) -> bool:
    return session.is_replica_link or session.is_primary_link
