"""Offers commands that Python has parsed to the compiled dispatcher.

That is the input which `native/client_input.pyx` has passed on: it follows a command that needed Python, had
to wait, or did not arrive in one piece.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from shoal.node.resp.parser import Arguments
from shoal.node.server.state.command_entry import UNKNOWN
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.server.native.dispatch import NativeDispatcher
    from shoal.node.server.native.scripts import NativeScripts
    from shoal.node.server.native.transactions import NativeTransactions


class CompiledDispatch:
    def __init__(
        self,
        table: CommandTable,
        dispatcher: NativeDispatcher,
        scripts: NativeScripts,
        transactions: NativeTransactions,
    ) -> None:
        self._look_up = table.look_up
        self._dispatcher, self._scripts, self._transactions = dispatcher, scripts, transactions

    def run_leading(self, session: Session, waiting: deque[Arguments], room: int, began_ns: int) -> bool:
        """Run and remove leading commands. Returns False if the first one needs Python.

        They stop once their replies exceed `room` bytes, or the client's share that began then is over.
        """
        entry = self._look_up(waiting[0]) or UNKNOWN
        if session.only_queues:
            if entry.spec.name == "EXEC" and len(waiting[0]) == 1:
                return self._exec(session, waiting)
            return entry.is_direct and self._transactions.queue_leading(session, waiting) > 0
        if entry.is_direct:
            tracker = session.tracker
            is_plain = session.plain if tracker is None else session.only_tracks and not tracker.caching
            return is_plain and self._dispatcher.run_leading(session, waiting, room) > 0
        if not (entry.is_compiled and session.plain):
            return False
        if entry.script_at:
            return self._scripts.run_leading(session, waiting, room, began_ns) > 0
        return self._transactions.run_leading(session, waiting, room)

    def _exec(self, session: Session, waiting: deque[Arguments]) -> bool:
        has_run = self._transactions.run_queued(session)
        if has_run:
            waiting.popleft()
        return has_run
