"""Runs commands from the replication stream, the AOF or the source of a migration.

They passed the gates when they first ran, and the keys that have expired since then stay visible to them.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.keyspace_state import Replaying
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, QUEUED, CommandError, Reply
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.state.command_entry import RUN_INSIDE_MULTI, UNKNOWN, CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.server.native.dispatch import NativeDispatcher
    from shoal.node.server.native.transactions import NativeTransactions


def errors_in(reply: Reply) -> list[CommandError]:
    """The errors in the reply to a command or a transaction."""
    if type(reply) is list:
        return [part for part in reply if isinstance(part, CommandError)]
    return [reply] if isinstance(reply, CommandError) else []


class Replay:
    """The entry point for replayed commands, as `Dispatcher` is for those of clients."""

    def __init__(
        self,
        keyspace: Keyspace,
        table: CommandTable,
        runner: CommandRunner,
        suspension: Suspension,
        new_session: Callable[[int, str, Callable[[Reply], None]], Session],
        native: NativeDispatcher | None,
        transactions: NativeTransactions | None,
    ) -> None:
        self._keyspace = keyspace
        self._native, self._transactions = native, transactions
        self._table = table
        self._runner = runner
        self.suspension = suspension
        self.knows = table.can_replay
        self.new_session = new_session
        """Takes an ID, an address, and a callback for the reply of a command that was suspended."""

    def apply_compiled(self, session: Session, waiting: deque[Arguments]) -> int:
        """Run and remove leading commands that have a compiled handler. Returns their size in RESP."""
        if self._native is None or session.transaction is not None:
            return 0
        entry = self._table.entries.get(waiting[0][0], UNKNOWN)
        if not entry.is_compiled or entry.spec.name == "MULTI":
            return 0
        with Replaying(self._keyspace):
            return self._native.run_leading(session, waiting, sys.maxsize)

    def apply_transaction(self, session: Session, waiting: deque[Arguments]) -> tuple[int, Reply]:
        """`apply_compiled` for one whole transaction. Also returns the replies that may be errors."""
        entry = self._table.entries.get(waiting[0][0], UNKNOWN)
        is_multi = entry.is_compiled and entry.spec.name == "MULTI"
        if self._transactions is None or session.transaction is not None or not is_multi:
            return 0, None
        with Replaying(self._keyspace):
            return self._transactions.replay_leading(session, waiting)

    def apply(self, session: Session, argv: Arguments) -> Reply:
        """Run a command, or queue it inside MULTI. Returns NO_REPLY if it is suspended."""
        try:
            entry, argv = self._table.find_replayed(argv)
        except CommandError as error:
            return error
        if session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI:
            session.transaction.queue(entry, argv, entry.flag_bits)
            return QUEUED
        with Replaying(self._keyspace):
            reply = self._runner.call(session, entry, argv)
        if reply is NO_REPLY:
            self.suspension.set_command(session, argv)
        self._runner.finish(session, entry, argv, reply)
        return reply

    def apply_imported(self, session: Session, entry: CommandEntry, argv: Arguments) -> None:
        """Run and propagate a write to a slot that is being imported. Raises what the handler raises."""
        with Replaying(self._keyspace):
            self._runner.run_uncounted(session, entry, argv)
