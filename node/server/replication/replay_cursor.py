"""Replays an AOF or a replication stream, and tracks how much of it has fully taken effect."""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Callable

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.replay import Replay, errors_in
from shoal.node.server.state.context import ServerContext


class ReplayCursor:
    """A position in a sequence of commands, with the session that runs them.

    A slow script is suspended and continues in later turns. The caller must then hold back the next command
    until `on_script_end` is called with the script's errors.
    """

    def __init__(
        self,
        context: ServerContext,
        replay: Replay,
        on_script_end: Callable[[list[CommandError]], None],
        *,
        session_id: int = 0,
        address: str = "",
    ) -> None:
        self._gates = context.gates
        self._replay = replay
        self._on_script_end = on_script_end
        # A replica makes a cursor per connection attempt. In a cycle with its session, each would leak.
        cursor = weakref.proxy(self)
        self.session = replay.new_session(session_id, address, lambda reply: cursor._script_ended(reply))
        self.is_suspended = False
        self.position = 0
        """The end of the last command that was passed to `run`."""
        self.committed = 0
        """Like `position`, but stays before an unfinished transaction or script."""

    @property
    def in_transaction(self) -> bool:
        return self.session.transaction is not None

    def shift(self, distance: int) -> None:
        """Move both offsets, because input was skipped or dropped."""
        self.position += distance
        self.committed += distance

    def run(self, argv: Arguments, end: int) -> list[CommandError]:
        """Run or queue the command that ends at offset `end`, and return its errors.

        The items that a command such as BF.MADD refuses do not count. Redis propagates them with the others.
        """
        was_in_transaction = self.in_transaction
        reply = self._replay.apply(self.session, argv)
        self.position = end
        if reply is NO_REPLY and self._gates.is_script_suspended:
            self.is_suspended = True
        elif self.session.transaction is None:
            self.committed = end
        is_list_of_items = type(reply) is list and not was_in_transaction
        return [] if is_list_of_items else errors_in(reply)

    def run_compiled(self, waiting: deque[Arguments]) -> list[CommandError] | None:
        """Run and remove the first commands of `waiting` that compiled handlers take, and advance past them.

        Returns their errors, or None if nothing ran.
        """
        size, errors = self._replay.apply_compiled(self.session, waiting)
        self.shift(size)
        return errors if size else None

    def _script_ended(self, reply: Reply) -> None:
        self.is_suspended = False
        self.committed = self.position
        self._on_script_end(errors_in(reply))
