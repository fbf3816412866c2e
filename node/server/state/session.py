"""The state of one client: its protocol settings, user, transaction and buffers.

A session has no socket. The runtime, or a test, supplies its input and sends what collects in `out`. The
session is also the `Call` that each of the client's commands receives.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable
from operator import attrgetter
from random import Random
from typing import ClassVar, NamedTuple

from shoal.node.commands.call import Call
from shoal.node.commands.spec import CommandSpec
from shoal.node.dataset.database import Database
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.types.compact_encodings import EncodingLimits
from shoal.node.resp.parser import Arguments, CommandParser
from shoal.node.resp.replies import CommandError, Encodable, Reply
from shoal.node.resp.writer import encode
from shoal.node.server.acl.users import User
from shoal.node.server.emulation.emulation import Emulation
from shoal.node.server.state.client_state import (
    Blocked,
    Forwarded,
    ReplyMode,
    Subscriptions,
    Tracker,
    UnreceivedPops,
    UpstreamConnection,
)
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.flag_input import FlagInput
from shoal.node.server.state.transaction import Transaction
from shoal.support.releases import TOOL_NAME

CREDIT_BYTES = (1 << 20) - 1
"""How much output a client may add in one turn before it has to wait for the next.

A reply that reaches the command log's default threshold exceeds it.
"""
UNIX_SOCKET_PORT = ":0"
"""The port in the address of a Unix socket client."""
_TOOL_NAME = TOOL_NAME.encode()
UNKNOWN_ADDRESS = "?:0"
"""The address of a client that reset its connection before it was accepted. Its input can still be read."""


def is_local_address(address: str) -> bool:
    """Whether `address` is a loopback address or a Unix socket."""
    is_loopback = address.startswith(("127.", "[::1]"))
    return is_loopback or (address.endswith(UNIX_SOCKET_PORT) and address != UNKNOWN_ADDRESS)


class SlotImport(NamedTuple):
    """What compiled code needs to run the writes that the source of a slot migration sends."""

    writer: Session
    """The session in which they run."""
    slot_bitmap: bytes
    is_accepting: Callable[[], bool]
    """Whether a write may run now. Otherwise it goes to `Session.divert`."""
    count_input: Callable[[int], None]
    """Takes the size of the writes that have run."""


class ClientConditions(ABC):
    """All that a gate can see of a client. Each assignment has its gates evaluated again."""

    __slots__ = ()

    user = FlagInput[User]()
    """A gate reads only what follows from it: `must_authenticate` and `restricted`."""
    authenticated = FlagInput[bool]()
    transaction = FlagInput[Transaction | None]()
    subscriptions = FlagInput[Subscriptions | None]()
    tracker = FlagInput[Tracker | None]()
    is_redirect_target = FlagInput[bool]()
    """Whether other clients have redirected their invalidation messages to this one."""
    reply_mode = FlagInput[ReplyMode]()
    readonly = FlagInput[bool]()
    asking = FlagInput[bool]()
    no_touch = FlagInput[bool]()
    follows_redirects = FlagInput[bool]()
    """Whether it has sent CLIENT CAPA REDIRECT. As in Valkey, RESET keeps this."""
    is_replay = FlagInput[bool]()
    """Whether the commands come from the primary or the AOF, so that no gate applies."""
    is_replica_link = FlagInput[bool]()
    is_link = FlagInput[bool]()
    """Whether the commands are those of another node's plain clients. See `clients/nacks.py`."""
    skips_confirmation = FlagInput[bool]()
    """In durable mode: whether this turn's output is known to say nothing about the dataset."""
    has_silent_command = FlagInput[bool]()
    """In durable mode: whether CLIENT REPLY suppressed the reply to its last command on the dataset."""
    reads_replica = FlagInput[bool]()
    """Whether this node has let it read since the node became a replica of a single shard."""
    divert = FlagInput[Callable[["Session", Arguments], None] | None]()
    """Gets the commands instead of the dispatcher, as for the source of a migration or another port."""
    unreceived_pops = FlagInput[UnreceivedPops | None]()
    """With `at-least-once-pops`: the pops that this client's next input may acknowledge."""

    # These follow from the above and from the users' rules.
    must_authenticate: bool
    restricted: bool
    """Whether ACL rules must be checked for each command."""

    @abstractmethod
    def _update_flags(self) -> None: ...


_INPUTS = [f"_{name}" for name, member in vars(ClientConditions).items() if isinstance(member, property)]
conditions_of = attrgetter(*ClientConditions.__annotations__, *[name for name in _INPUTS if name != "_user"])
"""The values of a client's conditions, as a tuple."""


class Session(Call, ClientConditions):
    """The state of one client. The subclasses in `server_session.py` connect it to a server."""

    __slots__ = (
        *_INPUTS,
        "_default_user",
        "address",
        "blocked",
        "closed_gates",
        "closing",
        "burst_bytes",
        "created_ms",
        "debugs_scripts",
        "proxy_id",
        "fd",
        "forwarding",
        "importing",
        "id",
        "in_exec",
        "is_tls",
        "last_entry",
        "last_seen_ms",
        "lib_name",
        "lib_version",
        "upstream",
        "local_address",
        "member_secret",
        "must_authenticate",
        "name",
        "no_evict",
        "nonces",
        "out",
        "out_bytes",
        "parser",
        "pending",
        "read_ahead",
        "resp",
        "restricted",
        "time_us",
        "told_readonly_ms",
        "total_commands",
        "total_input_bytes",
        "total_output_bytes",
        "watched",
        "watched_changed",
        "write_offset",
    )

    takes_replies: ClassVar[bool] = True
    is_metered: ClassVar[bool] = True
    """Whether its commands count in the statistics of slots and keys."""
    is_on_sentinel_port: ClassVar[bool] = False
    is_on_plain_port: ClassVar[bool] = False
    is_on_primary_endpoint: ClassVar[bool] = False

    def __init__(self, keyspace: Keyspace, rng: Random, limits: EncodingLimits, default_user: User) -> None:
        super().__init__(keyspace, rng, limits)
        self.id = 0
        self.fd = -1
        """The socket's descriptor, for CLIENT LIST."""
        self.address = self.local_address = ""
        self.is_tls = False
        """Whether the client uses TLS, so that redirects must name TLS ports."""
        self.name = self.lib_name = self.lib_version = b""
        self.created_ms = self.last_seen_ms = keyspace.steady_ms
        self.total_commands = self.total_input_bytes = self.total_output_bytes = 0
        """For CLIENT LIST. The commands include those of the client's scripts."""
        self.resp = 2
        self.member_secret: str | None = None
        """Set once the client counts as a member: the `cluster-secret` of that moment, which may be empty."""
        self.nonces = b""
        """The nonces of a LINK-PROOF exchange that has begun. See `link_proof.py`."""
        self.burst_bytes = 0
        """See `nacks.limit_burst`."""
        self.proxy_id = ""
        """For a link of a plain port: the node at its other end."""

        self.parser = CommandParser()
        self.pending: deque[Arguments] = deque()
        """Parsed commands that wait because the client is blocked or has used up its share of the turn."""
        self.read_ahead = bytearray()
        """Unparsed input that follows the pending commands."""
        self.out: list[bytes] = []
        self.out_bytes = 0
        self.closing = False
        """Close the connection once `out` is sent. Nothing more is read or run."""

        self.blocked: Blocked | None = None
        self.forwarding: Forwarded | None = None
        """For a client of the plain port: its commands that other nodes have yet to answer."""
        self.importing: SlotImport | None = None
        """Set while this client is the source of a slot migration."""
        self.upstream: UpstreamConnection | None = None
        """If set, this is no client, and its input consists of replies."""
        self.last_entry: CommandEntry | None = None
        """The command that is running or blocked, or else the last one that ran."""
        self.write_offset = 0
        """The replication offset after this client's last write, for WAIT."""
        self.told_readonly_ms = 0
        """When a replica of a single shard first refused a write of this client."""
        self.in_exec = False
        """Whether a transaction is running. Its commands must not block."""
        self.time_us: int | None = None
        """The first result of TIME in the running transaction or script. Later calls repeat it."""
        self.watched: dict[tuple[Database, bytes], None] = {}
        """An ordered set."""
        self.watched_changed = self.no_evict = False
        self.debugs_scripts = False
        """Whether the next script runs in the debugger (SCRIPT DEBUG)."""

        self._user = self._default_user = default_user
        self._authenticated = default_user.is_open
        self._transaction: Transaction | None = None
        self._subscriptions: Subscriptions | None = None
        self._tracker: Tracker | None = None
        self._divert: Callable[[Session, Arguments], None] | None = None
        self._unreceived_pops: UnreceivedPops | None = None
        self._reply_mode = ReplyMode.ON
        self._readonly = self._asking = self._no_touch = self._is_redirect_target = False
        self._is_replay = self._is_replica_link = self._skips_confirmation = False
        self._has_silent_command = self._reads_replica = self._is_link = self._follows_redirects = False
        self._update_flags()
        if self.must_authenticate:
            self.parser.restrict(True)  # lower limits on its input, until it has logged in

    def reset(self) -> None:
        """RESET: return to the state of a new connection."""
        self.resp = 2
        self.db = self.keyspace.databases[0]
        self.name = b""
        self.no_evict = self.debugs_scripts = False
        if self.watched:
            self.unwatch()
        self._user = self._default_user
        self._authenticated = self._default_user.is_open
        self._transaction = None
        self._reply_mode = ReplyMode.ON
        self._readonly = self._asking = self._no_touch = self.watched_changed = False
        self.user_changed()

    def _update_flags(self) -> None:
        """Recompute what follows from the client's conditions.

        Each assignment to a `FlagInput` calls this.
        """
        self.restricted = self._user.is_limited and not self._is_replay
        self.must_authenticate = not (self._authenticated or self._default_user.is_open)
        self.closed_gates: int | None = None
        """See `Gates.closed_for`."""

    # --- input and output --------------------------------------------------------------------------

    def send(self, reply: Reply) -> None:
        """Queue a reply or a push, to be sent at the end of the turn."""
        if type(reply) is Encodable and reply.parts:
            for part in reply.parts:
                self.send_bytes(part)
        elif data := encode(reply, self.resp):
            self.send_bytes(data)

    @abstractmethod
    def send_bytes(self, data: bytes) -> None:
        """Queue output that is already encoded."""

    @abstractmethod
    def close_after_reply(self) -> None:
        """Close the connection once the queued output is sent."""

    @abstractmethod
    def limit_input(self) -> None:
        """Apply the configured limits on the size of a command."""

    def skip_confirmation(self) -> None:
        """In durable mode: the next reply says nothing about the dataset. It waits only for earlier ones.

        The flag covers all output of the turn. So it is not set while output that may have to wait is queued,
        or while a command without a reply has yet to be confirmed.
        """
        if not (self._skips_confirmation or self.out or self.has_silent_command):
            self.skips_confirmation = True

    def forget_input(self) -> None:
        """Drop all input that has not run."""
        self.pending.clear()
        self.read_ahead.clear()

    @property
    def has_input(self) -> bool:
        """Whether any input is waiting to run."""
        return bool(self.pending or self.read_ahead or self.parser.has_more)

    # --- permissions -------------------------------------------------------------------------------

    def user_changed(self) -> None:
        """Called when the rules of this client's user, or of the default user, have changed."""
        self._update_flags()
        self.parser.restrict(self.must_authenticate)

    def become(self, user: User) -> None:
        """Log in as `user`."""
        self._user = user
        self.authenticated = True
        self.parser.restrict(False)

    @property
    def is_local(self) -> bool:
        """Whether the client is on this machine.

        A proxy's link never is, since its clients may be anywhere.
        """
        return is_local_address(self.address) and not self._is_link

    @property
    def is_plain(self) -> bool:
        """Whether this client must take the cluster for a standalone server."""
        return self.is_on_plain_port or self._is_link

    @property
    def is_of_node(self) -> bool:
        """Whether another node has this connection. A plain client does not see those."""
        return self._is_link or self._is_replay or self._is_replica_link or self.member_secret is not None

    @property
    def is_application(self) -> bool:
        """Whether the commands are an application's, perhaps through a link, and so subject to `emulate`.

        With that directive, the node behaves like a given release of Redis or Valkey. Other nodes and the
        `shoal` tool, which is known by its client name, still get all commands.
        """
        return self._is_link or (self.takes_replies and not self.is_of_node and self.name != _TOOL_NAME)

    @property
    def emulation(self) -> Emulation | None:
        """Set if this client must take the node for another server."""
        return None

    @property
    def sees_slots(self) -> bool:
        """Whether this client must take the node for one of a cluster, with the limits of that mode."""
        return False

    @property
    def is_migration_source(self) -> bool:
        """Whether it counts as the source of a slot migration: it is diverted, and no plain client."""
        return self._divert is not None and not self.is_plain

    @property
    def home_slot(self) -> int | None:
        """In a whole database: the slot that routes this session's commands, whatever keys they name.

        A whole database is one above 0 that lives on one shard. For any other, this is None.
        """
        return self.db.home_slot

    def await_receipt(self, number: int) -> None:
        """Note that the client has yet to acknowledge the remembered pop with this number.

        With `at-least-once-pops`, an unacknowledged pop is undone if its client is lost.
        Call this before the reply to a remembered pop is sent.
        """
        if self.unreceived_pops is None:
            self.unreceived_pops = UnreceivedPops([], deque())
        self.unreceived_pops.latest.append(number)

    def permitted_as(self, spec: CommandSpec) -> CommandSpec:
        """Return the command whose ACL rules apply. A node's query for all shards may count as PSYNC."""
        return spec

    def require_permission(self, name: str, permission: str) -> None:
        """Raise unless the directive `enable-<name>-command` grants the command to this client."""
        if not self.may_use(permission):
            raise CommandError(
                f"ERR {name} command not allowed. If the enable-{name.lower()}-command option is set to "
                '"local", you can run it from a local connection, otherwise you need to set this option in '
                "the configuration file, and then restart the server."
            )

    def may_use(self, permission: str) -> bool:
        """Evaluate a `yes`, `no` or `local` directive, such as `enable-debug-command`, for this client."""
        return permission == "yes" or (permission == "local" and self.is_local)

    # --- transactions ------------------------------------------------------------------------------

    def watch(self, key: bytes) -> None:
        """Make the next EXEC fail if this key changes first."""
        if (self.db, key) not in self.watched:
            self.watched[self.db, key] = None
            self.db.watch(key, self)

    def unwatch(self) -> None:
        """Stop watching all keys."""
        for database, key in self.watched:
            database.unwatch(key, self)
        self.watched = {}
        self.watched_changed = False

    def end_transaction(self) -> None:
        """Leave MULTI and stop watching all keys."""
        self.transaction = None
        self.unwatch()

    def watched_key_changed(self) -> None:
        self.watched_changed = True

    # --- time --------------------------------------------------------------------------------------

    def time_of_day_us(self) -> int:
        """The Unix time in microseconds. It is frozen within a transaction or script, until that is busy."""
        caller = self.client
        if caller is self and not self.in_exec:
            return self.keyspace.unix_us()
        if caller.time_us is None:
            caller.time_us = self.keyspace.unix_us()
        return caller.time_us

    # --- scripts -----------------------------------------------------------------------------------

    @property
    def is_script(self) -> bool:
        """Whether this is the session in which scripts run their commands."""
        return False

    @property
    def client(self) -> Session:
        """The client that the running command is for: this one, or the caller of the script."""
        return self

    @abstractmethod
    def begin_suspension(self) -> None:
        """Hold back further commands while the current one is suspended."""

    @abstractmethod
    def end_suspension(self, reply: Reply) -> None:
        """Continue with the commands that follow the suspended one, which has finished with `reply`."""
