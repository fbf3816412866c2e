"""A fault, an intercepted command, and the effects of faults that outlast their commands."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from shoal.node.resp.parser import Arguments
from shoal.node.server.server import Server
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of


@dataclass(frozen=True)
class Fault:
    """The node's copy of a `Rule` of `cli/embedded/rules.py`. `path` identifies it."""

    path: str
    kind: str
    command: str | None = None
    key: str | None = None
    exposed_to: str | None = None
    """Replaces `command` and `key`: it selects all commands that are exposed to this kind of fault."""
    words: Sequence[str] = ()
    """Narrows `exposed_to` to the commands that have all these words, or whose transaction has."""
    delivery: str = ""
    """Narrows it to the commands whose reply shows this delivery. The fault then fires at the reply."""
    count: int | None = None
    skip: int = 0
    error: str = ""
    delay_ms: int = 0
    outage_for: Sequence[str] = ()
    """If a "close" hits one of these commands, and its key has no TTL yet, the client's retries fail too."""
    spared: Sequence[str] = ()
    """The subscribers that "drop-subscribers" leaves alone, named as by `client_name`."""


def client_name(session: Session) -> str:
    """Identify a connection among those of all nodes, as its line of CLIENT LIST begins."""
    return f"id={session.id} addr={session.address}"


@dataclass(slots=True)
class Client:
    """What the interceptor knows about one connection."""

    is_own: bool
    """Whether a node or its owner has opened it, and not the application."""
    last: Arguments | None = None
    """The latest command. One that waits passes the gates again, but counts once."""
    delay: tuple[Fault, int] | None = None
    """The fault that holds that command, and until when."""
    demoted_by: Fault | None = None
    """The fault that makes this connection lead to a replica."""
    unanswered: Command | None = None
    """The recorded command whose reply has yet to show what it has taken."""
    faults_at_reply: Sequence[Fault] = ()
    """The faults that match that command if its reply shows their `delivery`."""
    called: list[str] = field(default_factory=list)
    """The names of the writes that it has run as a script, without those that found nothing to remove."""


@dataclass(frozen=True, slots=True)
class Command:
    """A command of the application that is about to run, or to be queued in a transaction."""

    session: Session
    client: Client
    entry: CommandEntry
    argv: Arguments
    is_queued: bool
    queued: Sequence[tuple[CommandEntry, Arguments]]
    """For EXEC, the commands that it runs."""
    may_write: bool
    """Whether it may write or publish, now or at EXEC."""

    @property
    def name(self) -> str:
        return self.entry.spec.name

    @property
    def writes(self) -> bool:
        return self.may_write and not self.is_queued

    @property
    def keys(self) -> list[bytes]:
        return keys_of(self.session.transaction, self.entry, self.argv)

    def runs_any(self, *names: str) -> bool:
        """Whether a command with one of these names runs now, by itself or in this EXEC."""
        entries = [self.entry, *(entry for entry, _ in self.queued)]
        return not self.is_queued and any(entry.spec.name in names for entry in entries)


@dataclass(slots=True)
class Outage:
    """Makes the retries of one command fail."""

    fault: Fault
    argv: Arguments
    retries_left: int


@dataclass
class FaultState:
    """The clients of one node, and what the faults have left to do."""

    server: Server
    is_own: Callable[[Session], bool]
    clients: dict[int, Client] = field(default_factory=dict)
    outage: Outage | None = None
    rollbacks: list[Callable[[], None]] = field(default_factory=list)
    """Each undoes a lost write. They run before the next command."""
    cleanups: list[tuple[Fault, Callable[[], None]]] = field(default_factory=list)
    """Each runs when its fault ends."""

    def client_of(self, session: Session) -> Client | None:
        """Return the state of a connection, or None if it is not the application's."""
        if session.is_of_node or not session.takes_replies:  # the latter is a replay or a plug-in's timer
            return None
        if session.id not in self.clients:
            self.clients[session.id] = Client(self.is_own(session))
        client = self.clients[session.id]
        return None if client.is_own else client

    def application_sessions(self) -> list[Session]:
        return [each for each in self.server.sessions.values() if not each.closing and self.client_of(each)]
