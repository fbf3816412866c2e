"""Serves the clients of `cluster-sentinel-port`, who must take this node for a Sentinel and nothing else.

Their commands are diverted here, so the other clients pay nothing. They have channels of their own, and no
command that reaches the dataset. The checks of `gate_table.py` protect it, so none applies here.
Users, passwords and the limits on clients are those of the node.
"""

from __future__ import annotations

from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.pubsub import check_runs_while_subscribed
from shoal.node.server.dispatch import HTTP_PREFIXES, SPOKE_HTTP
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

_COMMANDS = {
    *("AUTH", "HELLO", "PING", "INFO", "ROLE", "SENTINEL", "COMMAND", "ACL|WHOAMI"),
    *("SUBSCRIBE", "UNSUBSCRIBE", "PSUBSCRIBE", "PUNSUBSCRIBE", "PUBLISH"),
    *("CLIENT|ID", "CLIENT|INFO", "CLIENT|GETNAME", "CLIENT|SETNAME", "CLIENT|SETINFO", "CLIENT|REPLY"),
}
"""The commands of Redis's Sentinel, except the ones that would act on the node or its other clients."""


def is_sentinel_command(name: str) -> bool:
    return name in _COMMANDS or name.partition("|")[0] in _COMMANDS


class SentinelPort:
    """Takes the place of the `Dispatcher`."""

    def __init__(
        self, context: ServerContext, table: CommandTable, acl: AccessControl, runner: CommandRunner
    ) -> None:
        self._context = context
        self._acl = acl
        self._runner = runner
        self._table = table.only(is_sentinel_command)

    def execute(self, session: Session, argv: Arguments) -> None:
        """Check and run one command of a Sentinel client, and reply. An HTTP request ends the connection."""
        if argv[0].lower() in HTTP_PREFIXES:
            self._context.drop(session, SPOKE_HTTP)
            return
        session.skips_confirmation = True  # in durable mode, only replies about the dataset wait
        entry: CommandEntry | None = None
        try:
            entry = self._table.find(argv)
            self._check(session, entry, argv)
        except CommandError as error:
            if entry is not None:
                entry.rejected_calls += 1
            self._context.statistics.count_error(error)
            self._runner.finish(session, entry, argv, error)
        else:
            self._runner.finish(session, entry, argv, self._runner.run(session, entry, argv))

    def _check(self, session: Session, entry: CommandEntry, argv: Arguments) -> None:
        """Raise CommandError if the client must log in, lacks the permission, or is a RESP2 subscriber."""
        if session.must_authenticate and Flag.NO_AUTH not in entry.spec.flags:
            raise CommandError("NOAUTH Authentication required.")
        if session.restricted:
            self._acl.check(session, entry.spec, argv)
        if session.subscriptions is not None and session.resp == 2:
            check_runs_while_subscribed(entry.spec)
