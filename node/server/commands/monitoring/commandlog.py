"""Valkey's COMMANDLOG: slow commands, large requests and large replies."""

from __future__ import annotations

from shoal.node.commands.help import help_command
from shoal.node.commands.origins import ONLY_VALKEY
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import Arg, Flag, Merged, RunsOn, one_of, token
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.commands.monitoring.slowlog import describe_entries, parse_count
from shoal.node.server.monitoring.slowlog import Slowlog
from shoal.node.server.server_session import ServerSession

_ADMIN = Flag.ADMIN | Flag.LOADING | Flag.STALE
_TYPE = one_of("type", token("SLOW"), token("LARGE-REQUEST"), token("LARGE-REPLY"))

container(
    "COMMANDLOG",
    group="server",
    since="8.1.0",
    origin=ONLY_VALKEY,
    summary="Groups the subcommands that read and clear the command logs.",
)
help_command("COMMANDLOG", since="8.1.0")


def _log(session: ServerSession, name: bytes) -> Slowlog:
    logs = session.server.command_logs.by_type
    if name.lower() not in logs:
        raise CommandError("ERR type should be one of the following: slow, large-request, large-reply")
    return logs[name.lower()]


@command(
    "COMMANDLOG|GET",
    arity=4,
    flags=_ADMIN,
    group="server",
    since="8.1.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N entries returned.",
    summary="Returns the latest entries of a command log, newest first.",
    arguments=(Arg("count", "integer"), _TYPE),
    tips=("request_policy:all_nodes", "nondeterministic_output"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.SPECIAL,
)
def commandlog_get(session: ServerSession, count: bytes, name: bytes) -> Reply:
    limit = parse_count(count)
    return describe_entries(_log(session, name), limit)


@command(
    "COMMANDLOG|LEN",
    arity=3,
    flags=_ADMIN,
    group="server",
    since="8.1.0",
    origin=ONLY_VALKEY,
    complexity="O(1)",
    summary="Returns how many entries a command log holds.",
    arguments=(_TYPE,),
    tips=("request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.SUM,
)
def commandlog_len(session: ServerSession, name: bytes) -> Reply:
    return len(_log(session, name).entries)


@command(
    "COMMANDLOG|RESET",
    arity=3,
    flags=_ADMIN,
    group="server",
    since="8.1.0",
    origin=ONLY_VALKEY,
    complexity="O(N) for N entries removed.",
    summary="Empties a command log.",
    arguments=(_TYPE,),
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.FIRST,
)
def commandlog_reset(session: ServerSession, name: bytes) -> Reply:
    _log(session, name).entries.clear()
    return OK
