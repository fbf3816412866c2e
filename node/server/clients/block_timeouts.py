# cython: annotation_typing=False
"""The timeouts of blocked clients. A compiled node builds this file with the C types in `native/`."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heapify, heappop, heappush

from shoal.node.server.state.client_state import Blocked
from shoal.node.server.state.session import Session

BATCH_MS = 20
"""Timeouts wake a node at most this often. A thousand idle workers would wake it every millisecond."""

_STALE_ENTRIES_MIN = 1000


class BlockTimeouts:
    """A heap of deadlines. The entries of unblocked clients are removed lazily."""

    def __init__(self) -> None:
        self.heap: list[tuple[int, int, Session, Blocked]] = []
        """Entries of (deadline, number, client, wait).

        One is stale if the client is no longer in that wait.
        """
        self._number = 0
        """Breaks ties in favor of the client that blocked first."""
        self._compact_at = _STALE_ENTRIES_MIN
        self.next_batch_ms = 0
        """The node need not wake for a timeout before this time."""

    def first_ms(self) -> int:
        """Return the earliest deadline, after dropping stale entries from the top.

        The heap must not be empty.
        """
        heap = self.heap
        while len(heap) > 1 and heap[0][2].blocked is not heap[0][3]:
            heappop(heap)
        return heap[0][0]

    def add(self, session: Session, blocked: Blocked) -> None:
        """Add the client's deadline, if it has one. A past one counts as now, so that a retry cannot spin."""
        if blocked.deadline_ms is None:
            return
        deadline_ms = max(blocked.deadline_ms, session.keyspace.steady_ms)
        self._number += 1
        heappush(self.heap, (deadline_ms, self._number, session, blocked))
        if len(self.heap) > self._compact_at:
            self.heap[:] = [entry for entry in self.heap if entry[2].blocked is entry[3]]
            heapify(self.heap)
            self._compact_at = 2 * len(self.heap) + _STALE_ENTRIES_MIN

    def due(self, steady_ms: int) -> Iterator[tuple[Session, Blocked]]:
        """Pop the clients that have timed out and are still blocked.

        A client that blocks again meanwhile waits for the next call, even if its new deadline has passed too.
        """
        expired = []
        while self.heap and self.heap[0][0] <= steady_ms:
            expired.append(heappop(self.heap))
        for _, _, session, blocked in expired:
            if session.blocked is blocked:
                self.next_batch_ms = steady_ms + BATCH_MS
                yield session, blocked
