"""Enforces `maxmemory-clients` by closing the clients that use the most memory.

A client is measured when it may have grown: before the next client runs, and at the end of the turn. So idle
clients cost nothing, and neither do small commands whose replies leave at once. A large command is counted
before it runs. Replicas, primaries and NO-EVICT clients are exempt.
"""

from __future__ import annotations

from shoal.node.server.clients.client_memory import client_bytes
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

LARGE_COMMAND_BYTES = 64 * 1024
MIN_SHARED_LIMIT = 128 * 1024
"""Applies if all nodes share their directives. A lower limit would evict the connections that raise it."""

EVICTED = "it takes the most memory of all clients, and together they exceed maxmemory-clients"


class ClientEviction:
    """Tracks the memory of all clients while there is a limit."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self.limit = 0
        """The limit for all clients together, in bytes, or 0."""
        self.touched: set[Session] = set()
        """The clients whose size may have changed in this turn."""
        self._sizes: dict[Session, int] = {}
        self._total = 0

    def apply_config(self) -> None:
        """Apply `maxmemory-clients`. A negative value is a percentage of `maxmemory`."""
        config = self._context.config
        limit = config.maxmemory_clients
        self.limit = limit if limit >= 0 else -limit * config.maxmemory // 100
        if self.limit and config.cluster_shared_state:
            self.limit = max(self.limit, MIN_SHARED_LIMIT)
        if self.limit:
            self.touched.update(self._context.sessions.values())
        else:
            self.touched = set()
            self._sizes = {}
            self._total = 0

    @property
    def unmeasured_bytes(self) -> int:
        """How much a client may read or be answered in a turn without being measured."""
        # For all clients together, that is less than a quarter of the limit.
        return min(LARGE_COMMAND_BYTES, self.limit // (len(self._context.sessions) + 1) // 4)

    def touch_new_clients(self) -> None:
        """Have the clients measured that have no recorded size yet."""
        self.touched.update(set(self._context.sessions.values()).difference(self._sizes))

    def forget(self, session: Session) -> None:
        self.touched.discard(session)
        self._total -= self._sizes.pop(session, 0)

    def before_input(self, session: Session, data: bytes) -> None:
        """Enforce the limit before `data` is parsed. It counts too if it is part of a large command."""
        self.enforce()
        self.touched.add(session)
        if session.parser.buffered + len(data) >= LARGE_COMMAND_BYTES and not _is_peer(session):
            self._measure(session, len(data))
            self._evict()

    def enforce(self) -> None:
        """Measure the touched clients, and evict if the total exceeds the limit."""
        touched = self.touched
        self.touched = set()
        for session in touched:
            if session.id in self._context.sessions and not _is_peer(session):
                self._measure(session)
        self._evict()

    def _evict(self) -> None:
        """Close the largest clients until the total is within the limit."""
        if self._total <= self.limit:
            return
        for session in sorted(self._sizes, key=self._sizes.__getitem__, reverse=True):
            # `before_input` has measured a touched client with new input that is not in its buffers yet.
            if session not in self.touched:
                self._measure(session)  # it may have read some of its output
            if self._total <= self.limit:
                return
            if not session.no_evict and not session.closing:
                self._context.statistics.clients_evicted += 1
                self._context.drop(session, EVICTED)
                self._measure(session)

    def _measure(self, session: Session, more: int = 0) -> None:
        """Record a client's present size, plus `more` bytes, and update the total.

        A closing client counts as 0.
        """
        size = 0 if session.closing else client_bytes(session) + more
        self._total += size - self._sizes.get(session, 0)
        self._sizes[session] = size


def _is_peer(session: Session) -> bool:
    return session.is_replica_link or session.is_replay
