"""Describes clients for CLIENT LIST and CLIENT INFO, and selects them for CLIENT KILL and UNBLOCK."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields

from shoal.node.commands.spec import Flag
from shoal.node.dataset.algorithms.numbers import parse_integer, require_integer
from shoal.node.resp.replies import CommandError
from shoal.node.resp.writer import encode_command
from shoal.node.server.acl.users import User
from shoal.node.server.clients.client_memory import client_bytes, queued_bytes
from shoal.node.server.state.client_state import Kind, Subscriptions, Tracker
from shoal.node.server.state.session import Session
from shoal.support.lazy_dataclasses import dataclass

TYPES = (b"normal", b"master", b"primary", b"replica", b"slave", b"pubsub")
SYNTAX_ERROR = "ERR syntax error"
UNBLOCKED = "UNBLOCKED client unblocked via CLIENT UNBLOCK"


def describe(session: Session, *running: bytes, shown_id: int = 0) -> bytes:
    """One line of CLIENT LIST. Ages are in seconds and sizes in bytes.

    As in Redis, the `running` command still counts as part of the query buffer. Unless it is 0, `shown_id`
    replaces the client's own ID.
    """
    steady_ms = session.keyspace.steady_ms
    in_multi = len(session.transaction.queued) if session.transaction is not None else -1
    unparsed = session.parser.unparsed
    unread = len(session.read_ahead)
    if running:
        unread += len(encode_command(running))
    channels, patterns, shard_channels = _subscription_counts(session.subscriptions)
    command = session.last_entry.spec.full_name if session.last_entry is not None else "NULL"
    user = "(superuser)" if session.is_replay else session.user.name.decode("utf-8", "surrogateescape")
    line = (
        f"id={shown_id or session.id} addr={session.address} laddr={session.local_address}"
        f" fd={session.fd} name={session.name.decode()} age={(steady_ms - session.created_ms) // 1000}"
        f" idle={(steady_ms - session.last_seen_ms) // 1000} flags={flags_of(session)} db={session.db.index}"
        f" sub={channels} psub={patterns} ssub={shard_channels} multi={in_multi} watch={len(session.watched)}"
        f" qbuf={unparsed + unread} qbuf-free=0 argv-mem={session.parser.buffered - unparsed}"
        f" multi-mem={queued_bytes(session)} rbs=0 rbp=0 obl=0 oll={len(session.out)}"
        f" omem={session.out_bytes} tot-mem={client_bytes(session)}"
        f" events={'rw' if session.out_bytes else 'r'} cmd={command} user={user} redir={redirection(session)}"
        f" resp={session.resp} lib-name={session.lib_name.decode()} lib-ver={session.lib_version.decode()}"
        f" io-thread=0 tot-net-in={session.total_input_bytes} tot-net-out={session.total_output_bytes}"
        f" tot-cmds={session.total_commands}"
    )
    return line.encode("utf-8", "surrogateescape")


def _subscription_counts(subscriptions: Subscriptions | None) -> tuple[int, int, int]:
    if subscriptions is None:
        return 0, 0, 0
    names = subscriptions.names
    return len(names[Kind.CHANNEL]), len(names[Kind.PATTERN]), len(names[Kind.SHARD])


def redirection(session: Session) -> int:
    """The ID of the client's redirect target, 0 if it has none, or -1 if tracking is off."""
    return session.tracker.redirect if session.tracker is not None else -1


def flags_of(session: Session) -> str:
    """The `flags` field of CLIENT LIST."""
    letters = ""
    if session.is_replica_link:
        letters += "S"
    if session.is_replay:
        letters += "M"
    if session.subscriptions is not None:
        letters += "P"
    if session.transaction is not None:
        letters += "x"
    if _is_blocked(session):
        letters += "b"
    if session.tracker is not None:
        letters += _tracking_letters(session.tracker)
    if session.watched_changed:
        letters += "d"
    if session.closing:
        letters += "c"
    if session.readonly:
        letters += "r"
    if session.no_evict:
        letters += "e"
    if session.no_touch:
        letters += "T"
    return letters or "N"


def _is_blocked(session: Session) -> bool:
    """Whether CLIENT LIST shows the client as blocked.

    A client of the proxy waits for every forwarded command, but only a blocking command counts.
    """
    entry = session.last_entry
    if session.forwarding is None:
        return session.blocked is not None
    return session.forwarding.is_waiting and entry is not None and Flag.BLOCKING in entry.spec.flags


def _tracking_letters(tracker: Tracker) -> str:
    return "t" + ("R" if tracker.is_broken else "") + ("B" if tracker.prefixes is not None else "")


def type_of(session: Session) -> bytes:
    """The client's type for CLIENT LIST TYPE and CLIENT KILL TYPE."""
    if session.is_replay:
        return b"master"
    if session.is_replica_link:
        return b"replica"
    return b"normal" if session.subscriptions is None else b"pubsub"


def checked_type(name: bytes) -> bytes:
    """Validate a client type and resolve its aliases."""
    word = name.lower()
    if word not in TYPES:
        raise CommandError(f"ERR Unknown client type '{name.decode('utf-8', 'replace')}'")
    return {b"slave": b"replica", b"primary": b"master"}.get(word, word)


@dataclass(slots=True)
class KillFilter:
    """The filters of CLIENT KILL. None matches any client."""

    id: int | None = None
    type: bytes | None = None
    user: User | None = None
    addr: bytes | None = None
    laddr: bytes | None = None
    max_age: int = 0
    """Matches connections that are at least this many seconds old."""
    skip_me: bool = True

    def matches(self, shown_id: int, session: Session, killer: Session) -> bool:
        """Whether a client passes all filters.

        `shown_id` is its ID as the `killer` sees it in CLIENT LIST.
        """
        return (
            (self.id is None or shown_id == self.id)
            and (self.type is None or type_of(session) == self.type)
            and (self.user is None or (self.user is session.user and not session.is_replay))
            and (self.addr is None or session.address.encode() == self.addr)
            and (self.laddr is None or session.local_address.encode() == self.laddr)
            and (not self.max_age or killer.steady_ms - session.created_ms >= self.max_age * 1000)
            and not (self.skip_me and session is killer)
        )


def parse_kill_filter(arguments: Sequence[bytes], users: Mapping[bytes, User]) -> KillFilter:
    """Parse pairs such as `ID 7 TYPE normal SKIPME no`. Raises CommandError."""
    known = {field.name for field in fields(KillFilter)} - {"skip_me", "max_age"}
    wanted = KillFilter()
    if len(arguments) % 2:
        raise CommandError(SYNTAX_ERROR)
    for name, value in zip(arguments[::2], arguments[1::2], strict=True):
        word = name.lower().decode("latin-1")
        if word == "id":
            wanted.id = parse_integer(value)
            if wanted.id is None or wanted.id < 1:
                raise CommandError("ERR client-id should be greater than 0")
        elif word == "type":
            wanted.type = checked_type(value)
        elif word == "user":
            wanted.user = users.get(value)
            if wanted.user is None:
                raise CommandError(f"ERR No such user '{value.decode('utf-8', 'replace')}'")
        elif word == "maxage":
            wanted.max_age = require_integer(value, "ERR maxage is not an integer or out of range")
            if wanted.max_age < 1:
                raise CommandError("ERR maxage should be greater than 0")
        elif word == "skipme" and value.lower() in (b"yes", b"no"):
            wanted.skip_me = value.lower() == b"yes"
        elif word in known:
            setattr(wanted, word, value)
        else:
            raise CommandError(SYNTAX_ERROR)
    return wanted


def parse_unblocking(client: bytes, *how: bytes) -> tuple[int, bytes]:
    """Parse the arguments of CLIENT UNBLOCK into the client ID, and `timeout` or `error`."""
    number = require_integer(client, "ERR value is not an integer or out of range")
    keyword = b"timeout"
    if how:
        keyword = how[0].lower() if len(how) == 1 else b""
    if keyword not in (b"timeout", b"error"):
        raise CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    return number, keyword
