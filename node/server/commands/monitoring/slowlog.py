"""SLOWLOG: the log of slow commands."""

from __future__ import annotations

from itertools import islice

from shoal.node.commands.help import help_command
from shoal.node.commands.registry import command, container
from shoal.node.commands.spec import Arg, Flag, Merged, RunsOn
from shoal.node.dataset.algorithms.numbers import require_integer
from shoal.node.resp.replies import OK, CommandError, Reply
from shoal.node.server.monitoring.slowlog import SlowEntry, Slowlog
from shoal.node.server.server_session import ServerSession

_ADMIN = Flag.ADMIN | Flag.LOADING | Flag.STALE
_BAD_COUNT = "ERR count should be greater than or equal to -1"
_DEFAULT_COUNT = 10

container(
    "SLOWLOG",
    group="server",
    since="2.2.12",
    summary="Groups the subcommands that read and clear the slow log.",
)
help_command("SLOWLOG", since="6.2.0")


@command(
    "SLOWLOG|GET",
    arity=-2,
    flags=_ADMIN,
    group="server",
    since="2.2.12",
    complexity="O(N) for N entries returned.",
    summary="Returns the latest slow commands, newest first.",
    arguments=(Arg("count", "integer", optional=True),),
    history=(("4.0.0", "Returns each client's address and name."),),
    tips=("request_policy:all_nodes", "nondeterministic_output"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.SPECIAL,
)
def slowlog_get(session: ServerSession, *args: bytes) -> Reply:
    if len(args) > 1:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP.")
    count = parse_count(args[0]) if args else _DEFAULT_COUNT
    return describe_entries(session.server.command_logs.slow, count)


def parse_count(text: bytes) -> int:
    """How many entries to show; -1 for all."""
    count = require_integer(text, _BAD_COUNT)
    if count < -1:
        raise CommandError(_BAD_COUNT)
    return count


def describe_entries(log: Slowlog, count: int) -> Reply:
    """The newest entries of a log."""
    return [_describe(entry) for entry in (log.entries if count == -1 else islice(log.entries, count))]


def _describe(entry: SlowEntry) -> Reply:
    return [
        entry.id,
        entry.unix_time,
        entry.measure,  # microseconds, or bytes in the logs of large requests and replies
        list(entry.arguments),
        entry.address.encode(),
        entry.client_name,
    ]


@command(
    "SLOWLOG|LEN",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="2.2.12",
    complexity="O(1)",
    summary="Returns how many entries the slow log holds.",
    tips=("request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.SUM,
)
def slowlog_len(session: ServerSession) -> Reply:
    return len(session.server.command_logs.slow.entries)


@command(
    "SLOWLOG|RESET",
    arity=2,
    flags=_ADMIN,
    group="server",
    since="2.2.12",
    complexity="O(N) for N entries removed.",
    summary="Empties the slow log.",
    tips=("request_policy:all_nodes", "response_policy:all_succeeded"),
    runs_on=RunsOn.WORKING_SHARDS,
    merged=Merged.FIRST,
)
def slowlog_reset(session: ServerSession) -> Reply:
    session.server.command_logs.slow.entries.clear()
    return OK
