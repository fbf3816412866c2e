"""One client as the server sees it: its protocol state, its transaction, what it still has to be sent.

A session has no socket. The runtime feeds it bytes, and sends what gathers in `out`; a test does the
same by hand. It is also the `Call` that every command of this client gets.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from enum import Enum
from typing import TYPE_CHECKING

from shoal.node.commands.call import Call, KeyWait
from shoal.node.commands.registry import find
from shoal.node.resp.parser import Arguments, CommandParser
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.resp.writer import encode
from shoal.node.server.clients.blocked_clients import Blocked, BlockReason
from shoal.node.server.flag_input import FlagInput

if TYPE_CHECKING:
    from shoal.node.dataset.database import Database
    from shoal.node.server.acl.users import User
    from shoal.node.server.clients.pubsub import Subscriptions
    from shoal.node.server.clients.tracking import Tracker
    from shoal.node.server.command_entry import CommandEntry
    from shoal.node.server.server import Server


LEAST_ELEMENT_BYTES = len(b"$0\r\n\r\n")
"""What any string in an answer takes."""

BYTES_PER_WORD = 64
"""What keeping a word of a queued command takes beside its bytes, about."""


class ReplyMode(Enum):
    """CLIENT REPLY: whether answers are sent, and if not, whether that ends after one command."""

    ON = "on"
    OFF = "off"
    SKIP = "skip"
    SKIP_NEXT = "skip_next"


@dataclass(slots=True)
class Transaction:
    """The commands queued since MULTI."""

    queued: list[tuple[CommandEntry, Arguments]] = field(default_factory=list)
    queued_bytes: int = 0
    flags_of_any: int = 0
    flags_of_all: int = -1
    """Of scripts those that they declare."""
    broken: bool = False
    """A command was refused while queueing: EXEC answers EXECABORT."""

    def queue(self, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Add a command, of these flags. After an error none is kept: it must not decide EXEC's reply."""
        if self.broken:
            return
        self.queued.append((entry, argv))
        self.queued_bytes += sum(map(len, argv)) + BYTES_PER_WORD * len(argv)
        self.flags_of_any |= flags
        self.flags_of_all &= flags


UNIX_SOCKET_PORT = ":0"
"""What stands for the port in the address of a client that came over a unix socket."""


def is_local_address(address: str) -> bool:
    """Whether `address` is on this machine: over loopback or a unix socket."""
    return address.startswith(("127.", "[::1]")) or address.endswith(UNIX_SOCKET_PORT)


class Session(Call):
    """One client."""

    __slots__ = (
        "_asking",
        "_authenticated",
        "_hears_for_others",
        "_is_primary_link",
        "_is_replica_link",
        "_no_touch",
        "_readonly",
        "_reply_mode",
        "_subscriptions",
        "_tracker",
        "_transaction",
        "_user",
        "address",
        "blocked",
        "closing",
        "created_ms",
        "debugs_scripts",
        "fd",
        "id",
        "in_exec",
        "last_entry",
        "last_seen_ms",
        "lib_name",
        "lib_version",
        "listed",
        "local_address",
        "name",
        "no_evict",
        "only_queues",
        "out",
        "out_bytes",
        "parser",
        "pending",
        "plain",
        "read_ahead",
        "resp",
        "restricted",
        "server",
        "time_us",
        "watched",
        "watched_changed",
        "write_offset",
    )

    user: FlagInput[User] = FlagInput()
    authenticated: FlagInput[bool] = FlagInput()
    transaction: FlagInput[Transaction | None] = FlagInput()
    subscriptions: FlagInput[Subscriptions | None] = FlagInput()
    tracker: FlagInput[Tracker | None] = FlagInput()
    hears_for_others: FlagInput[bool] = FlagInput()
    reply_mode: FlagInput[ReplyMode] = FlagInput()
    readonly: FlagInput[bool] = FlagInput()
    asking: FlagInput[bool] = FlagInput()
    no_touch: FlagInput[bool] = FlagInput()
    is_primary_link: FlagInput[bool] = FlagInput()
    is_replica_link: FlagInput[bool] = FlagInput()

    def __init__(self, server: Server, session_id: int, address: str, local_address: str) -> None:
        super().__init__(server.keyspace, server.rng, server.encoding_limits)
        self.server = server
        self.id = session_id
        self.fd = -1
        """The descriptor of its socket, for CLIENT LIST only."""
        self.address = address
        self.local_address = local_address
        self.created_ms = self.last_seen_ms = server.keyspace.steady_ms
        self.parser = CommandParser()
        self.limit_input()
        self.pending: deque[Arguments] = deque()
        """Commands that came in but may not run yet: the client is blocked, or used up its turn."""
        self.read_ahead = bytearray()
        """What came in behind those, not yet parsed."""
        self.out: list[bytes] = []
        self.out_bytes = 0
        self.closing = False
        """Close once `out` is sent; nothing more is read or run."""
        self.blocked: Blocked | None = None
        self._is_primary_link = False
        """The stream of the primary this node replicates: no gate applies, no reply is sent."""
        self._is_replica_link = False
        self.write_offset = 0
        """The replication offset after this client's last write: what its WAIT waits for."""
        self.in_exec = False
        """Commands of a transaction are running: none of them may wait."""
        self.time_us: int | None = None
        """What TIME said first in the transaction or script that runs; it says so until that ends."""
        self.last_entry: CommandEntry | None = None
        """The command that ran last."""
        self.name = b""
        self.lib_name = b""
        self.lib_version = b""
        self.no_evict = False
        self._no_touch = False
        self.watched: dict[tuple[Database, bytes], None] = {}
        """A set in the order of WATCH."""
        self._subscriptions: Subscriptions | None = None
        """What the client listens to; None if to nothing."""
        self.listed: dict[int, list[bytes]] | None = None
        """The keys of open slots it was told last, see `emptying`."""
        self._tracker: Tracker | None = None
        """How the keys it reads are tracked; None if they are not."""
        self._hears_for_others = False
        """Others have redirected to it what they are to be told about keys."""
        self._user, self._transaction, self._reply_mode = server.acl.default, None, ReplyMode.ON
        self._authenticated = self._readonly = self._asking = False
        self.reset()

    def limit_input(self) -> None:
        """Follow the directives that say how much of a command a client may send."""
        config = self.server.config
        self.parser.limit(config.proto_max_bulk_len, config.client_query_buffer_limit)

    def reset(self) -> None:
        """The state of a fresh connection, as RESET leaves it; also what `__init__` starts from."""
        self.resp = 2
        self.db = self.keyspace.databases[0]
        self.user = self.server.acl.default
        self.authenticated = self.user.is_open
        self.parser.restrict(self.must_authenticate)
        self.transaction = None
        self.server.stop_monitoring(self)
        self.server.pubsub.forget(self)
        self.server.tracking.end(self)
        self.unwatch()
        self.readonly = False
        self.asking = False
        self.reply_mode = ReplyMode.ON
        self.name = b""
        self.no_evict = self.no_touch = False
        self.debugs_scripts = False
        """Its next script runs in the debugger: SCRIPT DEBUG."""

    def user_changed(self) -> None:
        """Called when the rules of this client's user, or of the default user, have changed."""
        self.parser.restrict(self.must_authenticate)
        self._update_flags()

    def _update_flags(self) -> None:
        """`plain` is true when nothing about this client needs a second look before a command runs.

        To be called by whoever changes one of the states it is made of.
        """
        self.restricted = self.user.is_limited and not self.is_primary_link
        is_plain = (
            not (self.restricted or self.must_authenticate)
            and self.subscriptions is None
            and self.tracker is None
            and not self.hears_for_others
            and self.reply_mode is ReplyMode.ON
            and not (self.readonly or self.asking or self.no_touch)
            and not (self.is_primary_link or self.is_replica_link)
        )
        self.plain = is_plain and self.transaction is None
        self.only_queues = is_plain and self.transaction is not None
        """Whether it would be plain, were it not inside MULTI."""

    refresh_plain = _update_flags

    def send(self, reply: Reply) -> None:
        """Queue a reply or a push. Goes out at the end of the turn."""
        data = encode(reply, self.resp)
        if data:
            self.send_bytes(data)

    def send_bytes(self, data: bytes) -> None:
        """Queue bytes that are already RESP."""
        if not self.out:
            self.server.outgoing.append(self)
        self.out.append(data)
        self.out_bytes += len(data)
        if self.out_bytes > self.server.client_limits.credit_bytes:
            self.server.client_limits.check_output(self)

    def close_after_reply(self) -> None:
        """Say what is queued, then hang up."""
        self.closing = True
        self.forget_input()
        self.server.closing.append(self)

    def forget_input(self) -> None:
        """Whatever it asked for and did not get yet, it does not get."""
        self.pending.clear()
        self.read_ahead.clear()

    @property
    def has_input(self) -> bool:
        """Whether there is something to run, now or when a wait is over."""
        return bool(self.pending or self.read_ahead or self.parser.has_more)

    def become(self, user: User) -> None:
        """Act for a user from now on."""
        self.user = user
        self.authenticated = True
        self.parser.restrict(False)

    @property
    def must_authenticate(self) -> bool:
        """Whether the client has to say who it is before it is served."""
        return not self.authenticated and self.server.acl.requires_password

    @property
    def is_local(self) -> bool:
        """Whether the client is on this machine: over loopback or a unix socket."""
        return is_local_address(self.address)

    def require_permission(self, name: str, permission: str) -> None:
        """Raise unless the directive `enable-<name>-command` grants the command to this client."""
        if not self.may_use(permission):
            raise CommandError(
                f"ERR {name} command not allowed. If the enable-{name.lower()}-command option is set to "
                '"local", you can run it from a local connection, otherwise you need to set this option in '
                "the configuration file, and then restart the server."
            )

    def may_use(self, permission: str) -> bool:
        """What a `yes`, `no` or `local` directive, such as `enable-debug-command`, grants this client."""
        return permission == "yes" or (permission == "local" and self.is_local)

    # --- transactions ------------------------------------------------------------------------------

    def watch(self, key: bytes) -> None:
        """Make the next EXEC fail if this key changes before."""
        if (self.db, key) not in self.watched:
            self.watched[self.db, key] = None
            self.db.watch(key, self)

    def unwatch(self) -> None:
        """Forget every watched key, and that one of them changed."""
        for database, key in self.watched:
            database.unwatch(key, self)
        self.watched = {}
        self.watched_changed = False

    def end_transaction(self) -> None:
        """Leave the transaction, run or not; watched keys are forgotten with it."""
        self.transaction = None
        self.unwatch()

    def watched_key_changed(self) -> None:
        self.watched_changed = True

    @property
    def is_clustered(self) -> bool:
        return self.server.cluster is not None

    def may_answer_with(self, elements: int) -> bool:
        """See `Call`; what is made within a transaction is looked at with the whole of it."""
        return not self.server.client_limits.would_exceed(self, elements * LEAST_ELEMENT_BYTES)

    def may_read_every_key(self, *words: bytes) -> bool:
        if not self.restricted:
            return True
        spec = find(list(words))
        return spec is not None and self.server.acl.may_read_every_key(self.user, spec, words)

    # --- time --------------------------------------------------------------------------------------

    @property
    def steady_ms(self) -> int:
        """Milliseconds that never jump; see `Keyspace`."""
        return self.keyspace.steady_ms

    def time_of_day_us(self) -> int:
        """Unix microseconds by now. A transaction or script sees one moment all through."""
        caller = self.client
        if caller is self and not self.in_exec:
            return self.keyspace.unix_us()
        if caller.time_us is None:
            caller.time_us = self.keyspace.unix_us()
        return caller.time_us

    # --- waiting -----------------------------------------------------------------------------------

    @property
    def is_script(self) -> bool:
        """Whether scripts run their commands in it."""
        return False

    @property
    def client(self) -> Session:
        """The client that the running command is for: this one, or the caller of the script."""
        run = self.server.scripts.running if self.is_script else None
        return self if run is None else run.caller

    def wait_for_keys(self, wait: KeyWait) -> Reply:
        """See `Call`; the command's reply is sent once the wait is over."""
        if self.in_exec or self.is_primary_link:
            return wait.no_wait_reply
        self.server.blocked_on_keys.begin(self, wait)
        return NO_REPLY

    def wake_waiters(self, key: bytes) -> None:
        self.server.blocked_on_keys.wake(self.db, key)

    def begin_suspension(self) -> None:
        """Its command takes long and goes on in later turns, see `Suspension`."""
        self.server.blocked.block(self, Blocked(BlockReason.SCRIPT))

    def end_suspension(self, reply: Reply) -> None:
        """Its command has ended."""
        if not self.closing:
            self.server.blocked.end_wait(self, reply)
