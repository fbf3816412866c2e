"""Records the commands of a test's clients, and makes single ones fail.

Only `runtime/embedded.py` creates this, for the node's owner. Its gate follows all that redirect or hold a
command, so a fault hits a command that was about to run. A plain client meets it on its entry.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, cast

from shoal.cluster.slots import key_slot
from shoal.node.commands.generic.sort import pattern_slot
from shoal.node.commands.spec import Flag
from shoal.node.dataset.algorithms.glob import glob_match
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.server import Server
from shoal.node.server.state.client_state import Blocked, BlockReason, ReplyMode
from shoal.node.server.state.command_entry import RUN_INSIDE_MULTI, UNKNOWN, CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of

_SET_UP = frozenset(
    {b"HELLO", b"AUTH", b"SELECT", b"CLIENT", b"READONLY", b"ASKING", b"COMMAND", b"CLUSTER", b"SENTINEL"}
)
"""Client libraries send these by themselves. Only a fault that names one hits it."""
_REDIRECTS = (b"MOVED ", b"ASK ", b"REDIRECT ")
_ALWAYS_ANSWERED = frozenset({"RESET", "CLIENT|REPLY", "MONITOR"})

_Command = tuple[CommandEntry, Arguments]


@dataclass(frozen=True)
class Fault:
    """See `Rule` in `cli/embedded/rules.py`. `path` identifies it."""

    path: str
    kind: str
    command: str | None = None
    key: str | None = None
    only_writes: bool = False
    count: int | None = None
    skip: int = 0
    error: str = ""
    delay_ms: int = 0

    def selects(self, entry: CommandEntry, argv: Arguments) -> bool:
        if self.command is None:
            if argv[0].upper() in _SET_UP or entry.spec.name == "MULTI":
                return False
        elif self.command not in (name := entry.spec.name.upper(), name.partition("|")[0]):
            return False
        pattern = None if self.key is None else self.key.encode("latin-1")
        return pattern is None or any(glob_match(pattern, key) for key in keys_of(None, entry, argv))


@dataclass(slots=True)
class _Client:
    is_own: bool
    last: Arguments | None = None
    """A command that waits passes the gates again, but counts once."""
    delay: tuple[Fault, int] | None = None
    """The fault that holds that command, and until when."""


class Faults:
    """The `Interceptor` of an embedded node. The callbacks reach what all nodes of its group share."""

    def __init__(
        self, server: Server, count_match: Callable[[str], int], is_own: Callable[[Session], bool]
    ) -> None:
        self._server, self._count_match, self._is_own = server, count_match, is_own
        self._faults: Sequence[Fault] = ()
        self._record: Callable[[dict[str, Any]], None] | None = None
        self._clients: dict[int, _Client] = {}

    def change(
        self, faults: Sequence[Fault], record: Callable[[dict[str, Any]], None] | None, *, is_reset: bool
    ) -> None:
        """The first fault that fires wins.

        A delay ends with its fault. A reset closes the client instead, or its write could follow the flush.
        """
        server, self._faults, self._record = self._server, faults, record
        server.gates.interceptor = self if faults or record else None
        self._clients = {key: client for key, client in self._clients.items() if key in server.sessions}
        for key, client in list(self._clients.items()):
            if client.delay is not None and client.delay[0] not in faults:
                client.delay, session = None, server.sessions[key]
                if is_reset:
                    server.context.drop(session)
                elif session.blocked is not None and session.blocked.reason is BlockReason.PAUSE:
                    server.blocked.forget(session)
                    session.pending.appendleft(cast(Arguments, client.last))
                    server.context.run_later(session)

    def _client_of(self, session: Session) -> _Client | None:
        """None unless the application has this connection."""
        if session.is_of_node or not session.takes_replies:
            return None
        if (client := self._clients.get(session.id)) is None:
            client = self._clients[session.id] = _Client(self._is_own(session))
        return None if client.is_own else client

    # --- faults ------------------------------------------------------------------------------------

    def intercept(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        if (client := self._client_of(session)) is None:
            return False
        if argv is client.last:
            return self._delay(session, client, argv)
        transaction, name = session.transaction, entry.spec.name
        is_queued = transaction is not None and name not in RUN_INSIDE_MULTI
        queued = transaction.queued if transaction is not None and name == "EXEC" else []
        is_doomed = transaction.broken if transaction is not None else self._lacks_script(session, name, argv)
        may_write = flags & (Flag.WRITE | Flag.MAY_REPLICATE) or any(each.is_write for each, _ in queued)
        writes = bool(may_write) and not (is_queued or is_doomed)
        matching = [] if is_doomed else self._matching((entry, argv), queued, is_queued, writes)
        if matching and _waits_for_earlier_replies(session, argv):
            return True
        client.last, client.delay = argv, None
        fault = next(filter(self._fires, matching), None)
        if self._record is not None:
            parts = [_describe(session, *each) for each in queued]
            self._note(session, entry, argv, writes=writes, queued=parts, fault=fault.path if fault else "")
        if fault is None:
            return False
        if fault.kind == "error":
            raise CommandError(fault.error)
        if fault.kind == "delay":
            client.delay = fault, session.steady_ms + fault.delay_ms + 1  # that clock is rounded down
            return self._delay(session, client, argv)
        # If a command changes only its connection, nobody can tell whether it has run.
        if fault.kind == "close" or entry.changes_client or name in _ALWAYS_ANSWERED:
            session.close_after_reply()
            return True
        self._lose_reply(session)
        return False

    def _matching(self, sent: _Command, queued: list[_Command], is_queued: bool, writes: bool) -> list[Fault]:
        """An error refuses a command as it is queued, like OOM. The other faults wait for EXEC."""

        def matches(fault: Fault) -> bool:
            if fault.kind == "error":
                return fault.selects(*sent)
            return not is_queued and any(fault.selects(*each) for each in (sent, *queued))

        return [fault for fault in self._faults if (writes if fault.only_writes else matches(fault))]

    def _fires(self, fault: Fault) -> bool:
        number = self._count_match(fault.path) - fault.skip
        return number > 0 and (fault.count is None or number <= fault.count)

    def _lacks_script(self, session: Session, name: str, argv: Arguments) -> bool:
        """NOSCRIPT is like a redirect: nothing runs, and the client sends the command again."""
        if not name.startswith("EVALSHA"):
            return False
        if session.is_on_plain_port:
            return self._server.plain_port.forwarding.scripts.find(argv[1].lower()) is None
        return self._server.scripts.cache.of_digest(argv[1]) is None

    def _delay(self, session: Session, client: _Client, argv: Arguments) -> bool:
        if client.delay is None or session.steady_ms >= client.delay[1]:
            client.delay = None
            return False
        self._server.blocked.block(session, Blocked(BlockReason.PAUSE, client.delay[1], argv))
        return True

    def _lose_reply(self, session: Session) -> None:
        """Mute the client, and close it in place of its next command.

        That comes when this one has finished, even if it blocks, is suspended or runs on another node.
        """
        client, usual = self._clients[session.id], session.divert or self._server.dispatcher.execute_here

        def close(session: Session, argv: Arguments) -> None:
            if argv is client.last:  # an outage has made it start over
                usual(session, argv)
            elif not _waits_for_earlier_replies(session, argv):
                session.close_after_reply()

        session.reply_mode, session.divert = ReplyMode.OFF, close
        session.pending.append([b"QUIT"])
        self._server.context.run_later(session)

    # --- recording ---------------------------------------------------------------------------------

    def refused(self, session: Session, entry: CommandEntry | None, argv: Arguments, error: bytes) -> None:
        client = self._client_of(session)
        if client is not None and argv is not client.last and not error.startswith(_REDIRECTS):
            self._note(session, entry or UNKNOWN, argv)

    def called_by_script(
        self, caller: Session, session: Session, entry: CommandEntry, argv: Arguments
    ) -> None:
        if self._record is not None and self._client_of(caller) is not None:
            self._record({**_describe(session, entry, argv), "client": caller.id, "is_in_script": True})

    def _note(self, session: Session, entry: CommandEntry, argv: Arguments, **facts: object) -> None:
        if self._record is not None and argv[0].upper() not in _SET_UP:
            watched = _texts([key for _, key in session.watched]) if entry.spec.name == "EXEC" else []
            self._record(
                {**_describe(session, entry, argv), "client": session.id, "watched": watched, **facts}
            )


def _waits_for_earlier_replies(session: Session, argv: Arguments) -> bool:
    """Hold a plain client's command until the primaries have answered those before it."""
    if session.forwarding is None or not session.forwarding.is_waiting:
        return False
    session.forwarding.pause()
    assert session.blocked is not None
    session.blocked.retry = argv
    return True


def _describe(session: Session, entry: CommandEntry, argv: Arguments) -> dict[str, Any]:
    """See `Received` in `cli/embedded/rules.py`."""
    return {
        "words": _texts([*[name.upper() for name in argv[: entry.skip]], *argv[entry.skip :]]),
        "keys": _texts(keys_of(None, entry, argv)),
        "far_patterns": _texts(_far_patterns(argv)) if entry.spec.name in ("SORT", "SORT_RO") else [],
        "database": session.db.index,
        "is_clustered": session.is_clustered,
    }


def _far_patterns(argv: Arguments) -> list[bytes]:
    """The patterns of SORT whose keys may be in another slot."""
    options = [(name.upper(), value) for name, value in pairwise(argv[2:])]
    patterns = [each for name, each in options if (name == b"BY" and b"*" in each) or name == b"GET"]
    return [each for each in patterns if each != b"#" and pattern_slot(each) != key_slot(argv[1])]


def _texts(values: Sequence[bytes]) -> list[str]:
    return [value.decode("utf-8", "surrogateescape") for value in values]
