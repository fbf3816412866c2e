"""Keeps clients' output until the marker that it depends on is confirmed."""

from __future__ import annotations

from collections import deque

from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session


class HeldReplies:
    """Held output stays in `Session.out_bytes`, so the limits on unsent output apply to it."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._queue: deque[tuple[int, Session, list[bytes]]] = deque()
        """The sequence number that each piece of output waits for, in ascending order."""
        self.clients: dict[Session, int] = {}
        """The number of pieces that each client has in the queue."""

    @property
    def held_bytes(self) -> int:
        return sum(len(part) for _, _, out in self._queue for part in out)

    def hold(self, sequence: int) -> None:
        """Take the new output that depends on data, or that must follow such output."""
        outgoing, clients, passing = self._context.outgoing, self.clients, []
        for session in outgoing:
            if session in clients or not (session.skips_confirmation or session.is_replica_link):
                self._queue.append((sequence, session, session.out))
                clients[session] = clients.get(session, 0) + 1
                session.out = []
            else:
                passing.append(session)
        outgoing[:] = passing

    def release(self, confirmed: int) -> None:
        """Return the output that waited for markers up to `confirmed`. Call `hold` first."""
        context, queue, clients = self._context, self._queue, self.clients
        while queue and queue[0][0] <= confirmed:
            _, session, out = queue.popleft()
            if not session.out:
                context.outgoing.append(session)
            session.out += out
            if left := clients.pop(session) - 1:
                clients[session] = left
            if session.closing:
                context.closing.append(session)
            elif session.has_input:
                context.run_later(session)  # it may have stopped because of its unsent output

    def disconnect(self) -> int:
        """Close the waiting clients and return their number.

        Their commands have run and may yet be confirmed. An error would claim that they have failed.
        """
        clients, self.clients = self.clients, {}
        self._queue.clear()
        for session in clients:
            self._context.drop(session)
        return len(clients)
