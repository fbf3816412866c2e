"""Commands that have not run, because their node has an outage. `cluster/outage.py` says when they try again.

In an outage, a primary has not been replaced but cannot serve: in durable mode its replicas confirm no write,
or a single shard is briefly down. The commands wait as in a pause, but a blocking one keeps its timeout.
"""

from __future__ import annotations

from functools import partial
from typing import cast

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NULL_ARRAY, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.blocked_on_keys import WaitingForKeys
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session


class PostponedCommands:
    """The clients whose commands wait for the end of an outage."""

    def __init__(self, context: ServerContext, blocked: BlockedClients) -> None:
        self._context = context
        self._blocked = blocked
        self.sessions = blocked.by_reason(BlockReason.OUTAGE)
        self.needs_retry = False

    def retry_soon(self) -> None:
        """Have the server's job call `retry` in the next turn, if any command is waiting."""
        self.needs_retry = bool(self.sessions)

    def add(self, session: Session, argv: Arguments, timeout_ms: int | None) -> None:
        """Block a client until `retry` runs its command.

        `timeout_ms` is None for a command that does not block, and 0 for one that blocks for ever.
        """
        if timeout_ms is None:
            self._blocked.block(session, Blocked(BlockReason.OUTAGE, None, argv))
        else:
            deadline_ms = session.steady_ms + timeout_ms if timeout_ms else None
            self._add_blocking(session, argv, deadline_ms, NULL_ARRAY)

    def add_blocked_clients(self) -> None:
        """Take the clients that are blocked in a write from their keys, so that nothing can serve them.

        A read stays, because it would take `$` for a later entry if it ran again. It only has to time out.
        """
        for session in self._blocked.waiting_for(BlockReason.KEYS):
            blocked = cast(WaitingForKeys, session.blocked)
            entry = session.last_entry
            assert entry is not None
            if entry.is_write:
                self._blocked.forget(session)
                self._add_blocking(session, blocked.argv, blocked.deadline_ms, blocked.wait.timeout_reply)
            else:
                blocked.on_timeout = partial(self._time_out, session, blocked.wait.timeout_reply)

    def _add_blocking(self, session: Session, argv: Arguments, deadline_ms: int | None, reply: Reply) -> None:
        """Postpone a blocking command. It runs again on `retry`, or gets `reply` at its deadline."""
        on_timeout = partial(self._time_out, session, reply)
        self._blocked.block(session, Blocked(BlockReason.OUTAGE, deadline_ms, argv, on_timeout, argv))

    def _time_out(self, session: Session, reply: Reply) -> Reply:
        """Return the `reply` for a blocking command that has timed out during the outage.

        The reply says only that the client got nothing, so durable mode need not confirm it.
        """
        cluster = self._context.cluster
        if cluster is not None and cluster.is_durable:
            session.skip_confirmation()
        return reply

    def retry(self) -> None:
        """Try the commands again, oldest first. One that then blocks has only the rest of its timeout."""
        self.needs_retry = False
        for session in list(self.sessions.values()):
            before = session.blocked
            if before is None or before.reason is not BlockReason.OUTAGE:
                continue  # an earlier command has unblocked it
            self._blocked.unblock(session)
            after = session.blocked
            # Only if this very command has blocked, and not one that followed it.
            if before.deadline_ms and after and after.on_timeout and after.argv is before.retry:
                after.deadline_ms = before.deadline_ms
                self._blocked.deadlines.add(session, after)
