"""The conditions of a server, and the gates that they close. A mask has a bit for each row of the table.

A *gate* is one check before a command runs, such as that for LOADING, and a row of `gate_table.py`. It is
*closed* while it applies, and then refuses or delays the command, or has a rule decide.

A part of the server reports a condition by assigning it, as in `gates.loading = True`. Every assignment here
and every change of a directive updates the mask, so there is no list of inputs. Use immutable values.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from shoal.node.commands.spec import Flag
from shoal.node.dataset.keyspace import Keyspace
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import Reply
from shoal.node.server.config.config import Config
from shoal.node.server.emulation.emulation import Emulation
from shoal.node.server.state.client_pause import Pause
from shoal.node.server.state.client_state import ReplyMode
from shoal.node.server.state.command_entry import UNKNOWN, CommandEntry, nothing_served
from shoal.node.server.state.session import ClientConditions, Session, conditions_of
from shoal.node.server.state.transaction import Transaction
from shoal.node.server.state.write_guard import WriteGuard

LOADING = "LOADING Redis is loading the dataset in memory"
BUSY_SCRIPT = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
READ_ONLY_REPLICA = "READONLY You can't write against a read only replica."
SHARED_IN_TRANSACTION = "ERR This change needs other nodes, so it cannot run in a transaction"
SAME = "the gate's refusal"
"""In an `InScript`: the script gets the same error as a client."""
_FLAG_TYPES = frozenset({bool, type(None), ReplyMode})


class InScript(NamedTuple):
    """What a closed gate does to a script, once EVAL or FCALL has passed it."""

    call: str | Callable[..., None] | None = None
    """The error or the rule of `ScriptChecks` for one of its commands."""
    start: str | None = None
    """The error before it starts, if the gate closes the flags that it declares."""
    only_if: Callable[[Any], object] = lambda run: True
    """A condition of the `ScriptRun`."""
    rank: int = 99
    """Redis checks scripts in another order: the lowest rank first."""


class Gate(NamedTuple):
    """A gate is closed for a command while `closes`, `when` and `client` all hold."""

    name: str
    closes: Callable[[CommandEntry], object]
    """For EVAL and FCALL, `flag_bits` follow the script's declaration."""
    refusal: str | Callable[[Any, Session, CommandEntry, Arguments, int], bool | None] | None
    """An error, which may cite `{gates.x}`. Or a rule of `GateChecks`, which may raise one, or return True
    if it holds the command. With None, a client's command only has to run in Python.
    """
    when: Callable[[Gates], object] | None = None
    client: Callable[[ClientConditions], object] | None = None
    script: InScript | None = InScript(SAME)
    """None if the commands of a running script pass."""
    closes_exec: bool = True
    """Whether it also closes an EXEC that would run such a command."""
    is_compiled: bool = False
    """Whether compiled code has its own copy of the rule, and so does not ask Python."""
    on_proxy: bool = False
    """Whether the proxy of a plain client checks it. The other gates are left to the primary."""


class Interceptor(Protocol):
    """Sees the commands of a test's clients. See `faults/`."""

    def intercept(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool: ...

    def refused(
        self, session: Session, entry: CommandEntry | None, argv: Arguments, error: bytes
    ) -> None: ...

    def called_by_script(
        self, caller: Session, session: Session, entry: CommandEntry, argv: Arguments
    ) -> None: ...

    def answered(self, session: Session, reply: Reply) -> None: ...


def has_keys_in_flight(gates: Gates) -> bool:
    """Whether MIGRATE has keys in flight. No other `when` may read them: see `Gates.set_migrating_keys`."""
    return bool(gates.migrating_keys)


class Gates:
    """The conditions of one server. They also decide the keyspace's `owns_expiry` and `is_propagating`."""

    is_primary = True
    cluster_ok = True
    last_save_ok = True
    loading = False
    is_primary_link_down = False
    is_script_suspended = False
    is_out_of_memory = False
    has_monitors = False
    measures_every_reply = False
    has_backlog = False
    is_aof_recording = False
    aof_error: str | None = None
    async_loading = False
    """Whether a replica is loading a snapshot while it still serves its old dataset."""
    first_sync_ms: int | None = None
    """When this replica first synced after its start or its demotion, if it has."""
    good_replicas = 0
    """For `min-replicas-to-write`. It depends on the time, so `closed_now` counts them."""

    migrating_keys: frozenset[bytes] = frozenset()
    """The keys that MIGRATE has in flight."""
    holds_migrate = False
    """Whether a request waits until no key at all is in flight, so that no further MIGRATE may start."""
    exported_slots = 0
    """The slot set whose writes go to the target of a migration."""
    paused_slots = 0
    """The slot set that a migration is handing off, to or from this node."""
    handoff_deadline_ms = 0
    """When commands stop waiting for `paused_slots`, and get an error instead."""
    has_unanswered_grant = False
    """Whether some of `paused_slots` wait to hear from a target that is not marked FAIL."""

    awaits_open_record = False
    """Whether this primary must tell the voters before it takes a write (see `cluster/health/leader.py`)."""

    is_durable = False
    durability_problem = ""
    """Why a primary in durable mode must not serve its data, if it must not."""
    sends_markers = False
    """Whether this node is a primary in durable mode."""
    cannot_confirm = False
    """Whether a new write could not be confirmed now, and so must not start."""
    confirmations_stalled = False
    """Whether its replicas are connected, but have confirmed none of the waiting writes for a second."""
    lacks_durable_replicas = False
    """Whether its replicas have had time to reconnect, and there are still too few."""
    shows_no_unconfirmed: Callable[[CommandEntry, Arguments], bool] | None = None
    """Set while writes have run that cannot be confirmed. Tells whether a command can show none of them."""
    has_long_outage = False
    """Whether a primary has been unable to serve or to confirm writes for longer than clients wait."""

    serves_any_slot = False
    """Whether this single shard owns all slots and none is moving, so that a command may span slots."""
    is_shard_replica = False
    """Whether this node is a replica of such a shard."""
    delays_clients = False
    """Whether the primary of a single shard has a short outage, during which commands wait."""
    has_refused_command = False
    """Whether it may have refused a command since its outage stopped being short."""
    became_replica_ms: int | None = None
    """When this node of a single shard last became a replica, even if it had no slots."""
    demoted_ms: int | None = None
    """When this node last stopped being the primary of a single shard."""

    shares_state = False
    awaits_shared_state = False
    """Whether this node may have missed changes of the shared state."""
    shared_state_due_ms = 0
    """Until then, commands wait for those changes."""

    interceptor: Interceptor | None = None
    """Only the owner of an embedded node can set it."""

    emulation: Emulation | None = None
    """Set at the start, from the directive `emulate`."""

    table: Sequence[Gate] = ()

    def __init__(self, table: Sequence[Gate], config: Config, keyspace: Keyspace) -> None:
        self.config = config
        self._keyspace = keyspace
        self._write_guard = WriteGuard(keyspace)
        self.pause = Pause(self._update)
        self.count_good_replicas: Callable[[], int] = lambda: 0
        self.served = nothing_served() if config.cluster_enabled else None
        """In cluster mode, a level from NOT_SERVED to SERVED for each slot. `ClusterMode` maintains it."""
        self.has_databases = not config.cluster_enabled or config.cluster_single_shard
        """Whether clients may use databases other than 0."""
        self.marker_requests: set[CommandEntry] = set()
        """The commands of this turn that need a marker even if they change nothing. No gate depends on it."""
        self._closed = -1
        """The mask of the gates whose `when` holds or is absent."""
        self.on_proxy_gate_closed: Callable[[], None] = lambda: None
        """Called when a condition of the server closes a gate that is `on_proxy`."""
        self.of_proxy = sum([1 << index for index, gate in enumerate(table) if gate.on_proxy])
        """The mask of the gates that are `on_proxy`."""
        self._closing: dict[tuple[CommandEntry, int], int] = {}
        """The cache of `closing`."""
        self._closed_by_flags: dict[tuple[object, ...], int] = {}
        """The cache of `closed_for` for clients whose conditions are all flags, as a new one's are."""
        self._conditions = [(1 << index, gate.when) for index, gate in enumerate(table) if gate.when]
        self._of_clients = [(1 << index, gate.client) for index, gate in enumerate(table) if gate.client]
        for gate in table:
            if gate.script and gate.script.call is SAME and not isinstance(gate.refusal, str):
                raise TypeError(f"the gate {gate.name!r} has no error for scripts")
            if isinstance(gate.refusal, str):
                gate.refusal.format(gates=self)  # a stray brace must fail now, not when the gate closes
        self._of_keys_in_flight = sum([bit for bit, holds in self._conditions if holds is has_keys_in_flight])
        self.table = table
        self.closing_exec = self.mask(lambda gate: gate.closes_exec)
        config.on_any_change(self._update)

    if not TYPE_CHECKING:  # or mypy would accept any name

        def __setattr__(self, name, value):
            """Store a condition and, if it has changed, recompute the closed gates."""
            if getattr(self, name, self) != value:
                object.__setattr__(self, name, value)
                if self.table:  # `__init__` sets the inputs first
                    self._update()

    def _update(self) -> None:
        """Recompute the closed gates, and what follows for expiry, propagation and the write guard.

        `owns_expiry` lets this node delete expired keys. The write guard stops the node if a command writes a
        key that a migration is moving away.
        """
        opened = sum([bit for bit, holds in self._conditions if not holds(self)])
        if self.of_proxy & ~opened & ~self._closed:  # a proxy's gate is closed now, and was open before
            self.on_proxy_gate_closed()
        object.__setattr__(self, "_closed", ~opened)
        if not self.is_script_suspended:  # a script ends under the rule that it began with
            # During a pause, the primary's offset must not advance. An unconfirmed deletion would stop reads.
            must_not_write = self.pause.until_ms or self.loading or self.cannot_confirm
            self._keyspace.owns_expiry = self.is_primary and not must_not_write
        self._write_guard.protect(self.migrating_keys, self.paused_slots)
        self._keyspace.is_propagating = self.has_backlog or self.is_aof_recording or bool(self.exported_slots)

    def set_migrating_keys(self, keys: frozenset[bytes]) -> None:
        """Assign `migrating_keys` and update only its own gates, because each MIGRATE does this twice."""
        closed = self._closed | self._of_keys_in_flight if keys else self._closed & ~self._of_keys_in_flight
        object.__setattr__(self, "migrating_keys", keys)
        object.__setattr__(self, "_closed", closed)
        self._write_guard.protect(keys, self.paused_slots)

    def mask(self, is_wanted: Callable[[Gate], object]) -> int:
        return sum([1 << index for index, gate in enumerate(self.table) if is_wanted(gate)])

    def closed_now(self) -> int:
        """The gates whose `when` holds."""
        if self.config.min_replicas_to_write:
            self.good_replicas = self.count_good_replicas()
        return self._closed

    def closed_for(self, session: Session) -> int:
        """The mask of the gates whose `client` holds or is absent. It is cached until the client changes."""
        if session.closed_gates is None:
            conditions = conditions_of(session)
            session.closed_gates = self._closed_by_flags.get(conditions)
            if session.closed_gates is None:
                session.closed_gates = ~sum([bit for bit, holds in self._of_clients if not holds(session)])
                # Other values, such as a transaction, may differ for each client, and would grow the cache.
                if _FLAG_TYPES.issuperset(map(type, conditions)):
                    self._closed_by_flags[conditions] = session.closed_gates
        return session.closed_gates

    def closing(self, entry: CommandEntry, flags: int) -> int:
        """The gates whose `closes` holds for a command with these flags.

        The flags differ from the entry's own if a script declares some. So the gates are shown a copy.
        """
        mask = self._closing.get((entry, flags))
        if mask is None:
            flagged = entry.unused_copy(entry.handler)
            flagged.flag_bits = flags
            mask = self._closing[entry, flags] = self.mask(lambda gate: gate.closes(flagged))
        return mask

    def closing_queued(self, transaction: Transaction) -> int:
        """The gates that close EXEC because of the queued commands."""
        mask = 0
        for entry, flags in transaction.kinds:
            mask |= self.closing(entry, flags)
        return mask & self.closing_exec

    @property
    def refuses_writes(self) -> bool:
        """Whether a write would get an error from any client."""
        refusing = self.mask(lambda gate: isinstance(gate.refusal, str) and not gate.client)
        return bool(refusing & self.closed_now() & self.closing(UNKNOWN, Flag.WRITE | Flag.DENYOOM))

    @property
    def redirects(self) -> bool:
        """Whether this is a replica of a primary that serves all keys.

        Only such a replica answers REDIRECT. In a cluster of several shards, clients get MOVED.
        """
        return not self.is_primary and (self.is_shard_replica or not self.config.cluster_enabled)

    @property
    def is_stale_replica(self) -> bool:
        return self.is_primary_link_down and not self.config.replica_serve_stale_data

    @property
    def has_linearizable_reads(self) -> bool:
        """In durable mode: whether a read also waits for replicas, to prove that this node still leads."""
        return self.config.cluster_durable_linearizable_reads

    @property
    def cannot_save(self) -> bool:
        """Whether writes are refused because the last snapshot failed, so that they might never be saved."""
        return bool(not self.last_save_ok and self.config.stop_writes_on_bgsave_error and self.config.save)

    @property
    def lacks_good_replicas(self) -> bool:
        """Whether `min-replicas-to-write` refuses writes. As in Redis, a maximum lag of 0 turns that off."""
        config = self.config
        return bool(config.min_replicas_max_lag) and self.good_replicas < config.min_replicas_to_write
