"""Runs commands from the replication stream or the AOF. They passed the gates when they first ran."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.replay_session import ReplaySession
from shoal.node.server.session import Session

if TYPE_CHECKING:
    from shoal.node.server.server import Server


def errors_in(reply: Reply) -> list[CommandError]:
    """The errors in the reply to a command or a transaction."""
    if type(reply) is list:
        return [part for part in reply if isinstance(part, CommandError)]
    return [reply] if isinstance(reply, CommandError) else []


class Replay:
    """The entry point for replayed commands, as `Dispatcher` is for those of clients."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.suspension = server.suspension
        self.knows = server.dispatcher.table.can_replay

    def new_session(self, session_id: int, address: str, on_end: Callable[[Reply], None]) -> Session:
        """A session to replay commands in. `on_end` receives the reply of a command that was suspended."""
        return ReplaySession(self._server, session_id, address, on_end)

    def apply(self, session: Session, argv: Arguments) -> Reply:
        """Run a command, or queue it inside MULTI. Returns NO_REPLY if it is suspended."""
        reply = self._server.dispatcher.apply(session, argv)
        if reply is NO_REPLY:
            self.suspension.spell(session, argv)
        if self._server.propagation.operations:
            self._server.propagation.propagate_recorded()
        return reply
