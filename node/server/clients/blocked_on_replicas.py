"""Clients that wait until what they wrote is in more places: WAIT and WAITAOF.

A replica counts only for writes that the primary's own append-only file has too.

How it arises: with `appendfsync everysec`, a write that a full or slow disk does not take stays in memory,
and is replicated all the same.
What goes wrong without the rule: WAIT confirms the write. The primary is killed, and is back before a
failover. It loads its file, and its replicas copy that. The write is gone from all of them.
Why the wait ends: the node keeps trying to write, and counts again with every acknowledgement of a replica.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.client_state import Blocked, BlockReason
from shoal.node.server.session import Session

if TYPE_CHECKING:
    pass

NO_LOCAL_AOF = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."


@dataclass(slots=True)
class WaitingForCopies(Blocked):
    """A client in WAIT or WAITAOF."""

    answer: Callable[[], Reply] = lambda: None
    """Its reply, once it need not wait any more; None until then."""
    needs_local_aof: bool = False


def wait_for_replicas(session: Session, replicas: int, timeout_ms: int) -> Reply:
    """WAIT: how many have the session's last write; None if it now waits for more of them."""
    server, offset, position = session.server, session.client.write_offset, session.server.aof.position

    def count() -> int:
        return 0 if server.aof.lacks(position) else server.replication.stream.count_acknowledged(offset)

    return _wait(session, timeout_ms, count, lambda: count() >= replicas)


def wait_for_disks(session: Session, here: int, replicas: int, timeout_ms: int) -> Reply:
    """WAITAOF: on how many disks, ours (0 or 1) and replicas', the session's last write is durable.

    Ours counts once all that was written here so far is durable, whoever wrote it.
    """
    server, offset, position = session.server, session.client.write_offset, session.server.aof.position

    def count() -> tuple[int, int]:
        is_here = server.aof.is_whole and server.aof.synced >= position
        return int(is_here), 0 if server.aof.lacks(position) else server.replication.stream.count_durable(
            offset
        )

    def is_enough() -> bool:
        found = count()
        return found[0] >= here and found[1] >= replicas

    return _wait(session, timeout_ms, lambda: list(count()), is_enough, needs_local_aof=bool(here))


def _wait(
    session: Session,
    timeout_ms: int,
    count: Callable[[], Reply],
    is_enough: Callable[[], bool],
    *,
    needs_local_aof: bool = False,
) -> Reply:
    """How many copies there are, if that is enough; else None, and the client waits for more of them."""
    server = session.server
    if is_enough() or session.in_exec:
        return count()
    deadline_ms = server.keyspace.steady_ms + timeout_ms if timeout_ms else None
    server.blocked.block(
        session,
        WaitingForCopies(
            BlockReason.WAIT,
            deadline_ms,
            on_timeout=count,
            answer=lambda: count() if is_enough() else None,
            needs_local_aof=needs_local_aof,
        ),
    )
    server.replication.stream.ask_for_acks()
    return None


def end_waits(clients: BlockedClients) -> None:
    """There are more copies of what was written: answer those who waited for them."""
    for session in clients.waiting_for(BlockReason.WAIT):
        blocked = session.blocked
        assert isinstance(blocked, WaitingForCopies)
        reply = blocked.answer()
        if reply is not None:
            clients.end_wait(session, reply)


def fail_waits_for_local_aof(clients: BlockedClients) -> None:
    """The append-only file was switched off, so a wait for it could never end."""
    for session in clients.waiting_for(BlockReason.WAIT):
        if isinstance(session.blocked, WaitingForCopies) and session.blocked.needs_local_aof:
            clients.end_wait_in_vain(session, CommandError(NO_LOCAL_AOF))
