"""MONITOR: shows every command to the clients that asked for it."""

from __future__ import annotations

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Status
from shoal.node.server.config.directive_types import in_quotes
from shoal.node.server.monitoring.redaction import redacted
from shoal.node.server.state.gates import Gates
from shoal.node.server.state.session import Session


class Monitors:
    """The clients in MONITOR mode. While there are any, Python dispatches every command."""

    def __init__(self, gates: Gates) -> None:
        self._gates = gates
        self.sessions: dict[Session, None] = {}

    def add(self, session: Session) -> None:
        self.sessions[session] = None
        self._gates.has_monitors = True

    def remove(self, session: Session) -> None:
        if session in self.sessions:
            del self.sessions[session]
            self._gates.has_monitors = bool(self.sessions)

    def feed(self, session: Session, argv: Arguments) -> None:
        """Show a command of `session` to every monitor, unless it comes from the AOF."""
        if self._gates.loading and session.is_replay:
            return
        line = Status(monitor_line(session, argv))
        for monitor in self.sessions:
            monitor.send(line)


def monitor_line(session: Session, argv: Arguments) -> bytes:
    """A command as MONITOR shows it: `1339518083.107412 [0 127.0.0.1:60866] "keys" "*"`."""
    seconds, microseconds = divmod(session.keyspace.unix_us(), 1_000_000)
    args = " ".join(in_quotes(arg.decode("utf-8", "surrogateescape")) for arg in redacted(argv))
    return f"{seconds}.{microseconds:06d} [{session.db.index} {session.address}] {args}".encode()
