"""Holds replies in durable mode until enough replicas have the writes that they may depend on.

Each reply waits for a sequence number, which a marker in the replication stream gives to the writes before
it. `outgoing` lists the sessions whose output the event loop sends next.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable

from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

_STRING = re.compile(rb"\$\d")
"""Matches every reply with an element, but no plain OK, number or null."""


class HeldReplies:
    """A queue of clients' output, ordered by the marker that it waits for.

    Held output stays in `Session.out_bytes`, so the limits on unsent output apply to it.
    """

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self._outgoing = context.outgoing
        self._queue: deque[tuple[int, Session, list[bytes]]] = deque()
        """The sequence number that each piece of output waits for, in ascending order."""
        self.clients = context.awaiting_confirmation
        """The number of pieces that each client has in the queue."""

    def sort(self, needed: int, confirmed: int) -> None:
        """Leave in `outgoing` only what may be sent now. The marker `needed` covers all writes so far."""
        if needed > confirmed or self.clients:
            self.hold(needed)
            self.release(confirmed)

    def hold(self, sequence: int) -> None:
        """Take the new output that depends on data, or that must follow such output."""
        outgoing = self._outgoing
        clients = self.clients
        passing = []
        for session in outgoing:
            if session in clients or not (session.is_replica_link or session.skips_confirmation):
                self._queue.append((sequence, session, session.out))
                clients[session] = clients.get(session, 0) + 1
                session.out = []
            else:
                passing.append(session)
        outgoing[:] = passing

    def release(self, confirmed: int) -> None:
        """Return the output that waited for markers up to `confirmed`. Call `hold` first."""
        queue = self._queue
        clients = self.clients
        now_ms = self._keyspace.steady_ms
        while queue and queue[0][0] <= confirmed:
            _, session, out = queue.popleft()
            if not session.out:
                self._outgoing.append(session)
            session.out += out
            session.last_seen_ms = now_ms  # it has not been idle
            left = clients.pop(session) - 1
            if left:
                clients[session] = left
            if session.closing:
                self._context.closing.append(session)
            elif session.pending or session.read_ahead or session.parser.has_more:  # `has_input`, inlined
                self._context.run_later(session)  # it may have stopped because of its unsent output

    @property
    def held_bytes(self) -> int:
        return sum(len(part) for _, _, out in self._queue for part in out)

    def forget_closed(self) -> None:
        """Free the output of clients that are gone. No limit counts it any longer."""
        self._forget([session for session in self.clients if session.id not in self._context.sessions])

    def _forget(self, sessions: list[Session]) -> None:
        if sessions:
            for session in sessions:
                del self.clients[session]
            self._queue = deque(piece for piece in self._queue if piece[1] in self.clients)

    def give_up(self, confirmed: int, may_have_popped: Callable[[Session], bool]) -> int:
        """Close the waiting clients that lose nothing but their replies by that, and return their number.

        How it arises: a command has run, and then its shard has no write quorum for long, or the node stops.
        Why it matters: the client would wait for ever. An error would claim that its command has failed.
        The rule: the connection is closed, unless a reply may have an element that the client has popped.
        If the pop is confirmed later, that reply is the only copy.
        Why it is safe: the client learns nothing, and a closed connection acknowledges no write.
        """
        spared = {session for session in self.clients if session.out}
        for sequence, session, out in self._queue:
            is_due = sequence <= confirmed
            if is_due or (may_have_popped(session) and _STRING.search(b"".join(out))):
                spared.add(session)
        sessions = [session for session in self.clients if session not in spared]
        self._forget(sessions)
        for session in sessions:
            self._context.drop(session)
        return len(sessions)

    def disconnect(self) -> int:
        """Close the waiting clients when this primary is or seems replaced, and return their number.

        Their commands have run and may yet be confirmed. An error would claim that they have failed.
        """
        clients = list(self.clients)
        self.clients.clear()
        self._queue.clear()
        for session in clients:
            self._context.drop(session)
        return len(clients)
