"""The timeouts of blocked clients."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heapify, heappop, heappush
from itertools import count

from shoal.node.server.state.client_state import Blocked
from shoal.node.server.state.session import Session

_STALE_ENTRIES_MIN = 1000


class BlockTimeouts:
    """A heap of deadlines. The entries of unblocked clients are removed lazily."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Session, Blocked]] = []
        self._number = count()
        """Breaks ties in favor of the client that blocked first."""
        self._compact_at = _STALE_ENTRIES_MIN

    def __len__(self) -> int:
        return len(self._heap)

    @property
    def first_ms(self) -> int:
        """No client times out earlier. The heap must not be empty."""
        return self._heap[0][0]

    def add(self, session: Session, blocked: Blocked) -> None:
        """Add the client's deadline, if it has one."""
        if blocked.deadline_ms is None:
            return
        heappush(self._heap, (blocked.deadline_ms, next(self._number), session, blocked))
        if len(self._heap) > self._compact_at:
            self._heap = [entry for entry in self._heap if entry[2].blocked is entry[3]]
            heapify(self._heap)
            self._compact_at = 2 * len(self._heap) + _STALE_ENTRIES_MIN

    def due(self, steady_ms: int) -> Iterator[tuple[Session, Blocked]]:
        """Pop the clients that have timed out and are still blocked.

        A client that blocks again meanwhile waits for the next call, even if its new deadline has passed too.
        """
        expired = []
        while self._heap and self._heap[0][0] <= steady_ms:
            expired.append(heappop(self._heap))
        for _, _, session, blocked in expired:
            if session.blocked is blocked:
                yield session, blocked
