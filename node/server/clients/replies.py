"""Queues the reply of a command."""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, Pushes, Reply
from shoal.node.server.clients.pubsub import PubSub
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.monitoring.command_logs import CommandLogs
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import CloseSession
from shoal.node.server.state.session import Session


class Replies:
    """Queues replies. `tracking` and `pubsub` hold back a client's own pushes until its reply is queued."""

    def __init__(
        self,
        context: ServerContext,
        command_logs: CommandLogs,
        tracking: Tracking,
        pubsub: PubSub,
        on_replica_reply: Callable[[Session, CommandEntry | None, Reply], None],
    ) -> None:
        self._context = context
        self.command_logs = command_logs
        self.tracking = tracking
        self.pubsub = pubsub
        self._on_replica_reply = on_replica_reply

    def send(self, session: Session, entry: CommandEntry | None, argv: Arguments, reply: Reply) -> int:
        """Queue a reply unless CLIENT REPLY suppresses it, and return its size.

        This also clears the modes that last for one command.
        """
        if session.blocked is not None:
            return 0  # the command has not finished
        if session.asking and (entry is None or entry.spec.name != "ASKING") and session.transaction is None:
            session.asking = False
        tracker = session.tracker
        if tracker is not None and tracker.caching and _ends_caching(session, entry):
            tracker.caching = False
        if session.is_replica_link:
            if reply is not NO_REPLY:  # it would corrupt the replication stream
                self._on_replica_reply(session, entry, reply)
                self._context.effects.append(CloseSession(session))
            return 0
        if (interceptor := self._context.gates.interceptor) is not None:
            interceptor.answered(session, reply)  # a test's fault injector records the reply
        mode = session.reply_mode
        size = 0
        # `Pushes` are confirmations such as those of SUBSCRIBE, which CLIENT REPLY does not suppress.
        if reply is not NO_REPLY and (mode is ReplyMode.ON or type(reply) is Pushes):
            before = session.out_bytes
            session.send(reply)
            size = session.out_bytes - before
            self.command_logs.record_reply(session, argv, size)
        if mode is ReplyMode.SKIP_NEXT:  # this command was CLIENT REPLY SKIP
            session.reply_mode = ReplyMode.SKIP
        elif mode is ReplyMode.SKIP:
            session.reply_mode = ReplyMode.ON
        if tracker is not None and tracker.pending:
            self.tracking.send_pending(tracker)
        return size


def _ends_caching(session: Session, entry: CommandEntry | None) -> bool:
    """Whether this command ends CLIENT CACHING, which lasts for the next command or transaction.

    As in Redis, no subcommand of CLIENT ends it.
    """
    return session.transaction is None and (entry is None or not entry.spec.name.startswith("CLIENT|"))
