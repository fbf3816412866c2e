"""SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE.

A handler does no I/O. It blocks its client and queues an *effect*, a request to the runtime, which then
replies. A transaction cannot block, so there the background work is only scheduled.
"""

from __future__ import annotations

from shoal.node.commands.origins import ONLY_VALKEY
from shoal.node.commands.registry import command
from shoal.node.commands.spec import Flag, Merged, RunsOn, one_of, token
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply, Status
from shoal.node.server.persistence.aof_state import REWRITE_IN_PROGRESS, REWRITE_SCHEDULED
from shoal.node.server.persistence.rdb_state import SAVE_SCHEDULED
from shoal.node.server.server_session import ServerSession
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.effects import BeginSnapshot, CancelSnapshot, RewriteAof, SaveSnapshot

IN_PROGRESS = "ERR Background save already in progress"
REWRITING = (
    "ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to"
    " schedule a BGSAVE whenever possible."
)


@command(
    "SAVE",
    arity=1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING | Flag.NO_MULTI,
    group="server",
    since="1.0.0",
    complexity="O(N) for N keys in all databases.",
    summary="Writes a snapshot and replies once it is on disk.",
    runs_on=RunsOn.ALL_SHARDS,
    merged=Merged.FIRST,
)
def save(session: ServerSession) -> Reply:
    if session.server.rdb.in_progress_since is not None:
        raise CommandError(IN_PROGRESS)
    session.server.blocked.block(session, Blocked(BlockReason.RUNTIME))
    session.server.effects.append(SaveSnapshot(session))
    return NO_REPLY


@command(
    "BGSAVE",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING,
    group="server",
    since="1.0.0",
    complexity="O(1)",
    summary="Starts writing a snapshot in the background, or cancels that.",
    arguments=(
        one_of(
            "operation",
            token("SCHEDULE", since="3.2.2"),
            token("CANCEL", since="8.1.0", origin=ONLY_VALKEY),
            optional=True,
        ),
    ),
    history=(("3.2.2", "Accepts `SCHEDULE`."), ("8.1.0", "Accepts `CANCEL`.")),
    runs_on=RunsOn.ALL_SHARDS,
    merged=Merged.FIRST,
)
def bgsave(session: ServerSession, *options: bytes) -> Reply:
    if len(options) == 1 and options[0].lower() == b"cancel":
        return _cancel_save(session)
    if options and (len(options) > 1 or options[0].lower() != b"schedule"):
        raise CommandError("ERR syntax error")
    server = session.server
    if server.rdb.in_progress_since is not None:
        raise CommandError(IN_PROGRESS)
    if server.aof.rewriting_since is not None or session.in_exec:
        if not options and not session.in_exec:
            raise CommandError(REWRITING)
        server.rdb.save_scheduled = True
        return SAVE_SCHEDULED
    server.blocked.block(session, Blocked(BlockReason.RUNTIME))
    server.effects.append(BeginSnapshot(session))
    return NO_REPLY


def _cancel_save(session: ServerSession) -> Reply:
    """BGSAVE CANCEL: abort the running background save, or else drop a scheduled one."""
    server = session.server
    if server.pause.shutdown_until_ms:  # a shutdown's final save may be the only copy of the data
        raise CommandError("ERR A shutdown is in progress. Use SHUTDOWN ABORT to cancel it.")
    if server.rdb.in_progress_since is not None:
        server.effects.append(CancelSnapshot())
        return Status(b"Background saving cancelled")
    if not server.rdb.save_scheduled:
        raise CommandError("ERR Background saving is currently not in progress or scheduled")
    server.rdb.save_scheduled = False
    return Status(b"Scheduled background saving cancelled")


@command(
    "BGREWRITEAOF",
    arity=1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING,
    group="server",
    since="1.0.0",
    complexity="O(1)",
    summary="Starts rewriting the AOF in the background.",
    runs_on=RunsOn.ALL_SHARDS,
    merged=Merged.FIRST,
)
def bgrewriteaof(session: ServerSession) -> Reply:
    server = session.server
    if server.aof.rewriting_since is not None:
        raise CommandError(REWRITE_IN_PROGRESS)
    if server.rdb.in_progress_since is not None or session.in_exec:
        server.aof.rewrite_scheduled = True
        server.aof.failed_rewrites = 0  # an explicit request skips the back-off
        return REWRITE_SCHEDULED
    server.blocked.block(session, Blocked(BlockReason.RUNTIME))
    server.effects.append(RewriteAof(session))
    return NO_REPLY


@command(
    "LASTSAVE",
    arity=1,
    flags=Flag.LOADING | Flag.STALE | Flag.FAST,
    group="server",
    since="1.0.0",
    complexity="O(1)",
    summary="Returns the Unix time at which the last snapshot was saved.",
    acl={"admin", "dangerous"},
    tips=("nondeterministic_output",),
    runs_on=RunsOn.ALL_SHARDS,
    merged=Merged.LEAST,
)
def lastsave(session: ServerSession) -> Reply:
    return session.server.rdb.last_save_time
