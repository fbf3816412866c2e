"""Clients that are blocked in WAIT or WAITAOF. `commands/wait.py` defines what they wait for."""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.support.lazy_dataclasses import dataclass

NO_LOCAL_AOF = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."


@dataclass(slots=True)
class WaitingForCopies(Blocked):
    """A client in WAIT or WAITAOF."""

    answer: Callable[[], Reply] = lambda: None
    """Returns the reply once there are enough copies, and None until then."""
    needs_local_aof: bool = False


def end_waits(clients: BlockedClients) -> None:
    """Reply to the clients whose writes now have enough copies."""
    for session in clients.waiting_for(BlockReason.WAIT):
        blocked = session.blocked
        if not isinstance(blocked, WaitingForCopies):
            continue  # a command of an earlier client has unblocked it
        reply = blocked.answer()
        if reply is None:
            continue
        # A protocol error behind the blocked command has yet to be reported.
        if session.has_input or session.parser.error is not None:
            clients.end_wait(session, reply)
        else:
            clients.end_wait_soon(session, reply)  # nothing follows, and this is much cheaper


def fail_waits_for_local_aof(clients: BlockedClients) -> None:
    """Fail the waits for the local AOF after it has been turned off."""
    for session in clients.waiting_for(BlockReason.WAIT):
        if isinstance(session.blocked, WaitingForCopies) and session.blocked.needs_local_aof:
            clients.end_wait_soon(session, CommandError(NO_LOCAL_AOF))
