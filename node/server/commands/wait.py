"""WAIT and WAITAOF.

A replica counts only for writes that the primary's own AOF has too.

How it arises: with `appendfsync everysec`, a write that a full or slow disk does not take stays in memory,
and is replicated all the same.
What goes wrong without the rule: WAIT confirms the write. The primary is killed, and is back before a
failover. It loads its file, and its replicas copy that. The write is gone from all of them.
Why the wait ends: the node keeps trying to write, and counts again with every acknowledgment of a replica.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.node.commands.counts import require_count
from shoal.node.commands.origins import BLOCKING_IN_SCRIPT, in_scripts_since
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Arg, Flag, Merged, RunsOn
from shoal.node.commands.timeouts import parse_timeout_ms
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.clients.blocked_on_replicas import NO_LOCAL_AOF, WaitingForCopies
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.client_state import BlockReason


@command(
    "WAIT",
    arity=3,
    flags=Flag.BLOCKING,
    group="generic",
    since="3.0.0",
    forms=(BLOCKING_IN_SCRIPT,),
    complexity="O(1)",
    summary="Waits until enough replicas have this connection's writes, or until a timeout.",
    arguments=(Arg("numreplicas", "integer"), Arg("timeout", "integer")),
    acl={"slow", "connection"},
    tips=("request_policy:all_shards", "response_policy:agg_min"),
    runs_on=RunsOn.DATABASE_SHARDS,
    merged=Merged.SPECIAL,
)
def wait(session: ServerSession, numreplicas: bytes, timeout: bytes) -> Reply:
    server = session.server
    if not server.is_primary:
        raise CommandError(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a "
            "replica is configured to be writable (which is not the default) writes to replicas are just "
            "local and are not propagated."
        )
    replicas = require_integer(numreplicas)
    timeout_ms = parse_timeout_ms(timeout, session.now_ms)
    count = _wait_for_replicas(session, replicas, timeout_ms)
    return NO_REPLY if count is None else count


@command(
    "WAITAOF",
    arity=4,
    flags=Flag.BLOCKING,
    group="generic",
    since="7.2.0",
    forms=(in_scripts_since("7.4.0", valkey="8.0.0"),),
    complexity="O(1)",
    summary="Waits until this connection's writes are fsynced to enough AOFs, or until a timeout.",
    arguments=(Arg("numlocal", "integer"), Arg("numreplicas", "integer"), Arg("timeout", "integer")),
    acl={"slow", "connection"},
    tips=("request_policy:all_shards", "response_policy:agg_min"),
    runs_on=RunsOn.DATABASE_SHARDS,
    merged=Merged.SPECIAL,
)
def waitaof(session: ServerSession, numlocal: bytes, numreplicas: bytes, timeout: bytes) -> Reply:
    server = session.server
    here = require_integer(numlocal)
    if not 0 <= here <= 1:
        raise CommandError("ERR value is out of range, value must between 0 and 1")
    replicas = require_count(numreplicas)
    timeout_ms = parse_timeout_ms(timeout, session.now_ms)
    if not server.is_primary:
        raise CommandError(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are"
            " just local and are not propagated."
        )
    if here and server.aof.state is AofMode.OFF:
        raise CommandError(NO_LOCAL_AOF)
    counts = _wait_for_disks(session, here, replicas, timeout_ms)
    return NO_REPLY if counts is None else counts


def _end_of_writes(session: ServerSession) -> tuple[int, int]:
    """Return the replication offset after the client's last write, and the AOF's present end."""
    session.server.propagation.flush()  # compiled code leaves finished writes in the buffer
    if session.is_link:  # a proxy forwards this, and its client may have written on another connection
        session.write_offset = session.server.replication.history.offset
    return session.client.write_offset, session.server.aof.position


def _wait_for_replicas(session: ServerSession, replicas: int, timeout_ms: int) -> Reply:
    """The number of replicas that have the client's last write, or None if it blocks for more."""
    server = session.server
    offset, position = _end_of_writes(session)

    def count() -> int:
        return 0 if server.aof.lacks(position) else server.replication.stream.count_acknowledged(offset)

    return _wait(session, timeout_ms, count, lambda: found if (found := count()) >= replicas else None)


def _wait_for_disks(session: ServerSession, here: int, replicas: int, timeout_ms: int) -> Reply:
    """The number of local (0 or 1) and replica AOFs that have synced the client's last write.

    The local AOF counts once all writes so far are durable, including those of other clients.

    `here` and `replicas` are the wanted numbers. The result is None if the client blocks for more.
    """
    server = session.server
    offset, position = _end_of_writes(session)

    def count() -> tuple[int, int]:
        # An AOF that was just turned on is not whole until its first rewrite ends.
        is_here = server.aof.is_whole and server.aof.synced >= position
        on_replicas = 0 if server.aof.lacks(position) else server.replication.stream.count_fsynced(offset)
        return int(is_here), on_replicas

    def answer() -> Reply:
        found = count()
        return list(found) if found[0] >= here and found[1] >= replicas else None

    return _wait(session, timeout_ms, lambda: list(count()), answer, needs_local_aof=bool(here))


def _wait(
    session: ServerSession,
    timeout_ms: int,
    count: Callable[[], Reply],
    answer: Callable[[], Reply],
    *,
    needs_local_aof: bool = False,
) -> Reply:
    """Return the reply of WAIT or WAITAOF, or block the client and return None.

    `answer` returns the count if it is enough, and otherwise None. `count` returns it in any case, for a
    timeout and for a transaction, which cannot wait.
    """
    server = session.server
    reply = count() if session.in_exec else answer()
    if reply is not None:
        return reply
    deadline_ms = server.keyspace.steady_ms + timeout_ms if timeout_ms else None
    server.blocked.block(
        session,
        WaitingForCopies(
            BlockReason.WAIT,
            deadline_ms,
            on_timeout=count,
            answer=answer,
            needs_local_aof=needs_local_aof,
        ),
    )
    server.replication.stream.ask_for_acks()
    return None
