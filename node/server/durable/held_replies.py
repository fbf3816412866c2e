"""Keeps clients' output until the marker that it depends on is confirmed.

A *marker* is an entry in the replication stream that numbers the writes before it. It is *confirmed* once a
write quorum has applied it.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from shoal.node.implementation import IS_COMPILED

if IS_COMPILED and not TYPE_CHECKING:
    from shoal.node.server.native.reply_queue import ReplyQueue
else:
    from shoal.node.server.durable.reply_queue import ReplyQueue


class HeldReplies(ReplyQueue):
    """The replies that wait for a marker to be confirmed."""

    @property
    def held_bytes(self) -> int:
        return sum(len(part) for _, _, out in self._queue for part in out)

    def forget_closed(self) -> None:
        """Free the output of clients that are gone. No limit counts it any longer."""
        if closed := [session for session in self.clients if session.id not in self._context.sessions]:
            for session in closed:
                del self.clients[session]
            self._queue = deque(piece for piece in self._queue if piece[1] in self.clients)

    def disconnect(self) -> int:
        """Close the waiting clients and return their number.

        Their commands have run and may yet be confirmed. An error would claim that they have failed.
        """
        clients = list(self.clients)
        self.clients.clear()
        self._queue.clear()
        for session in clients:
            self._context.drop(session)
        return len(clients)
