"""The client of SENTINEL FAILOVER waits for the outcome. `cluster/sentinel/` has the rules."""

from __future__ import annotations

from shoal.node.resp.replies import NO_REPLY, OK, CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.session import Session


def await_failover(clients: BlockedClients, session: Session) -> Reply:
    """Block the client of SENTINEL FAILOVER until the outcome is known.

    A transaction cannot wait, so its OK says only that the request was accepted.
    """
    if session.in_exec:
        return OK
    clients.block(session, Blocked(BlockReason.FAILOVER))
    return NO_REPLY


def answer_failover(clients: BlockedClients, error: str) -> None:
    """Reply to all waiting clients, once the cluster's state machine knows the outcome."""
    for session in clients.waiting_for(BlockReason.FAILOVER):
        if error:
            clients.end_wait_soon(session, CommandError(error))
        else:
            clients.end_wait_soon(session, OK)
