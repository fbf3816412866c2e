"""Takes a client's command through the checks of `gate_table.py`, and implements the longer ones.

Sets of gates are bit masks in which the table's first row has the lowest bit.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial
from hmac import compare_digest

from shoal.cluster.events import WriteRequested
from shoal.cluster.routing import Refusal, Request, Serve, route, spans_slots
from shoal.cluster.slots import SLOT_COUNT, key_slot
from shoal.node.commands.options import parse_cursor
from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.covered_slots import covered_slots
from shoal.node.server.clients.own_database import check_stays_in
from shoal.node.server.clients.postponed import PostponedCommands
from shoal.node.server.clients.pubsub import check_runs_while_subscribed
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.cluster.single_shard.command_check import admit
from shoal.node.server.cluster.single_shard.sentinel_view import SentinelView
from shoal.node.server.durable.command_check import check_durable, is_confirmed_read, is_frozen_read
from shoal.node.server.durable.outage_check import timeout_of, waits_for_outage
from shoal.node.server.emulation.emulation import Attempt
from shoal.node.server.jobs.eviction import Eviction
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_entry import RUN_INSIDE_MULTI, SERVED_FOR_READS, CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.first_write import admit_unrecorded
from shoal.node.server.state.gates import LOADING
from shoal.node.server.state.leaving_keys import wait_of
from shoal.node.server.state.link_login import own_credentials
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import channels_of, keys_of

NOT_CAUGHT_UP = "CLUSTERDOWN This node has not caught up with the shared state"
LOGINS = frozenset({"AUTH", "HELLO"})

# Ints are faster to test than enum members.
_WRITE = int(Flag.WRITE)
_MAY_WRITE = int(Flag.WRITE | Flag.MAY_REPLICATE)
_ASKING = int(Flag.ASKING)


class GateChecks:
    """Decides whether a command runs, waits or is refused."""

    def __init__(
        self,
        context: ServerContext,
        acl: AccessControl,
        scripts: Scripts,
        eviction: Eviction,
        tracking: Tracking,
        blocked: BlockedClients,
    ) -> None:
        self._context = context
        self._gates = context.gates
        self._acl = acl
        self._scripts = scripts
        self._eviction = eviction
        self._tracking = tracking
        self._blocked = blocked
        self._postponed = PostponedCommands(context, blocked)
        self._refusing = context.gates.mask(lambda gate: gate.refusal)
        """The gates that have an error or a rule. The others only keep a command out of compiled code."""
        self._proxy_in_python = context.gates.mask(lambda gate: gate.on_proxy and not gate.is_compiled)
        """The gates that a proxy checks, and that compiled code does not implement."""

    def check(self, session: Session, entry: CommandEntry, argv: Arguments) -> int | None:
        """Raise CommandError at the first gate that refuses a command, or return None if one holds it.

        Otherwise returns the flags of the command or of its script.
        """
        gates = self._gates
        flags = entry.flag_bits
        if entry.script_at:
            flags = int(self._scripts.flags_of_call(entry, argv))
        candidates = gates.closing(entry, flags)
        if entry.spec.name == "EXEC":
            if len(argv) > 1:  # its conditions read keys, so it must not run on stale or loading data
                candidates = gates.closing(entry, flags & ~int(Flag.LOADING | Flag.STALE))
            if session.transaction is not None:
                candidates |= gates.closing_queued(session.transaction)
                flags |= session.transaction.flags_of_any & _MAY_WRITE
        return flags if self._passes(session, entry, argv, flags, candidates & self._refusing) else None

    def admits_on_proxy(self, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
        """Like `admits`, for a client of the plain port. The owner of the slot checks the other gates."""
        gates = self._gates
        flags = entry.flag_bits
        candidates = gates.of_proxy & self._refusing & gates.closed_for(session) & gates.closing(entry, flags)
        return not candidates or self._passes(session, entry, argv, flags, candidates)

    def proxy_needs_python(self, session: Session) -> bool:
        """Whether a gate keeps the compiled loop from forwarding this plain client's commands."""
        return bool(self._proxy_in_python & self._gates.closed_for(session) & self._gates.closed_now())

    def _passes(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int, remaining: int
    ) -> bool:
        """Apply the closed gates in the mask `remaining`, in table order. Returns whether all were passed.

        A gate raises CommandError to refuse the command. Its rule returns True if it has blocked or
        disconnected the client.
        """
        gates = self._gates
        # A rule can close a later gate, as eviction does.
        while closed := remaining & gates.closed_now() & gates.closed_for(session):
            first = closed & -closed  # the lowest bit that is set
            remaining &= -2 * first  # keep only the higher bits, which are the later gates
            refusal = gates.table[first.bit_length() - 1].refusal
            if isinstance(refusal, str):
                raise CommandError(refusal.format(gates=gates))
            if refusal and refusal(self, session, entry, argv, flags):
                # A link's other clients must go on, so this may return a held command to its proxy.
                self._blocked.keep_link_free(session, entry.spec.name)
                return False
        return True

    def admits(self, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
        """`check` for a command that is not queued. Returns whether it may run now."""
        return self.check(session, entry, argv) is not None

    # --- the rules ---------------------------------------------------------------------------------
    # A rule raises CommandError to refuse a command, or returns True if it has blocked or disconnected the
    # client. For EXEC, `flags` also say whether a queued command writes.

    def check_emulated_name(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse a command that the emulated server does not have.

        A link passes, because its proxy has checked the client's commands, and adds some of its own.
        """
        assert self._gates.emulation is not None
        if session.is_application and not session.is_link:
            self._gates.emulation.check_name(entry.spec, Attempt(session, argv))

    def check_emulated_options(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int
    ) -> None:
        """Refuse an option that the emulated server does not have.

        EXEC checks the options of a queued command when it runs that. If an EVAL or FCALL is not checked
        here, it is remembered, so that the refusal of a command in its script can name it.
        """
        emulation = self._gates.emulation
        assert emulation is not None
        if session.is_application and not session.is_link and not _is_queued(session, entry):
            emulation.check_options(entry.spec, Attempt(session, argv))
        elif entry.script_at:
            emulation.script_call = argv

    def check_acl(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        self._acl.check(session, entry.spec, argv)

    def check_database(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse a link's command that would reach another database, which may be on another shard."""
        check_stays_in(session.db.index, entry, argv, is_nested=session.transaction is not None)

    def check_scan(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse PLAIN-SCAN in database 0 unless the slot in its cursor is served here with all its keys.

        PLAIN-SCAN is the proxy's form of SCAN. It visits one slot after another, so a slot that is only
        partly here would make it miss keys.
        """
        gates = self._gates
        if gates.served is not None and not session.db.index:
            slot = parse_cursor(argv[1]) % SLOT_COUNT
            if gates.served[slot] < SERVED_FOR_READS or not gates.cluster_ok:
                raise CommandError(f"TRYAGAIN Slot {slot} is moving or down")

    def check_covered(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse PLAIN-KEYS or PLAIN-FLUSH unless this node has all keys of a slot that it asks for.

        With these, the proxy runs a command such as KEYS or FLUSHDB on the slots in the bitmap `argv[1]`.
        """
        covered_slots(self._context, argv[1])

    def hold_for_shared_state(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int
    ) -> bool:
        """Block a command or a login while this node catches up with the cluster's users and functions.

        The wait ends at `shared_state_due_ms` at the latest. After that, a later gate refuses commands on
        keys, and a login is checked against the users that this node has. Before the node has joined its
        cluster, the reply is LOADING. HELLO without a password passes, and so does a login with the nodes'
        own password: if all nodes start at once, they need it to catch up.
        """
        if entry.spec.name in LOGINS:
            password = _password_of(argv)
            own = own_credentials(self._context.config)
            if password is None or (own and compare_digest(own[-1], password)):
                return False
        if self._context.cluster is None:
            raise CommandError(LOADING)
        if is_held := self._context.keyspace.steady_ms < self._gates.shared_state_due_ms:
            self._blocked.block(session, Blocked(BlockReason.PAUSE, self._gates.shared_state_due_ms, argv))
        return is_held

    def check_repair(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse EXEC and FLUSHALL on a node that lacks the shared state, unless they may be a repair.

        A node may be unable to catch up until slots have an owner, or its outdated keys are gone. So an EXEC
        without conditions passes, and so does FLUSHALL on a forgotten node without slots. An earlier gate has
        refused a transaction that uses keys.
        """
        cluster = self._context.cluster
        is_forgotten = cluster is not None and cluster.is_forgotten and not cluster.view.myself.slot_count
        is_repair = len(argv) == 1 if entry.spec.name == "EXEC" else is_forgotten
        if not is_repair:
            raise CommandError(NOT_CAUGHT_UP)

    def hold_for_outage(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Postpone a command that the shard cannot serve or confirm at the moment.

        A command for another node's slot is redirected instead. A blocking command keeps its timeout.
        An outage is a time in which replicas cannot confirm writes in durable mode, or in which a single
        shard is briefly down (`durable/outage_check.py`).
        """
        if is_confirmed_read(self._gates, session, entry, argv):
            return False
        if not waits_for_outage(self._context, session, entry, argv, may_write=bool(flags & _MAY_WRITE)):
            return False
        if self._gates.cannot_confirm:
            session.skip_confirmation()  # of MOVED or a syntax error
        if not self._gates.serves_any_slot:  # a single shard has no other owner to redirect to
            self.check_slot(session, entry, argv, flags, will_wait=True)
        timeout_ms = None if _is_queued(session, entry) else timeout_of(entry, argv, session.now_ms)
        self._postponed.add(session, argv, timeout_ms)
        return True

    def redirect(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Answer REDIRECT with the primary's address, for a client that has sent CLIENT CAPA REDIRECT.

        During FAILOVER the command waits instead. The target is no primary until it has agreed, and would
        send the client back.
        """
        context = self._context
        if until_ms := self._gates.pause.failover_until_ms:
            self._blocked.block(session, Blocked(BlockReason.PAUSE, until_ms, argv))
            return True
        address = context.config.replicaof
        if context.cluster is not None:
            address = SentinelView(context, session).address(context.cluster.view.myself.shard_primary)
        assert address is not None
        if entry.spec.name == "EXEC":
            session.end_transaction()
        raise CommandError(f"REDIRECT {address[0]}:{address[1]}")

    def check_single_shard(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Disconnect a client that has reached the wrong node of a single shard, so that it looks again.

        Returns whether it did. A write on a replica may get READONLY instead.
        """
        if is_confirmed_read(self._gates, session, entry, argv):
            return False
        return not admit(self._context, session, entry, is_write=bool(flags & _WRITE))

    def check_durable(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """In durable mode: note whether the reply needs confirmation, and refuse data that is in doubt.

        Such a reply leaves only once enough replicas have all earlier writes. Data is in doubt if
        another node may have newer writes, or the latest ones stay unconfirmed.
        """
        check_durable(self._gates, session, entry, argv)

    def check_slot(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int, *, will_wait: bool = False
    ) -> None:
        """Raise a redirect or a cluster error unless this node serves the command's keys or whole database.

        A command that will wait for an outage gets no ASK: the deletion of its key may be unconfirmed.
        """
        cluster = self._context.cluster
        keys = keys_of(session.transaction, entry, argv)
        home_slot = session.home_slot if entry.uses_database else None
        if cluster is None or (not keys and home_slot is None):
            return
        request = Request(
            keys,
            is_write=bool(flags & _WRITE),
            is_shard_pubsub=_names_only_shard_channels(session, entry, argv),
            is_migrate=entry.spec.name == "MIGRATE",
            asking=session.asking or bool(entry.flag_bits & _ASKING),
            readonly=session.readonly,
            is_queued=session.transaction is not None and entry.spec.name != "EXEC",
            may_span_slots=self._gates.serves_any_slot and home_slot is None,
            home_slot=home_slot,
        )
        # A key that expires in flight is still ours: its copy could overwrite a write on the target.
        database = session.db
        in_flight = self._gates.migrating_keys
        in_doubt = self._context.keys_in_doubt
        # A shard channel is no key, and stays on the source until the slot has moved.
        channels: Collection[bytes] = ()
        transaction = session.transaction if entry.spec.name == "EXEC" else None
        if transaction is not None and keys and key_slot(keys[0]) in cluster.view.migrating:
            channels = channels_of(transaction, entry, argv)

        def is_here(key: bytes) -> bool:
            if will_wait or database.peek(key) is not None:
                return True
            return key in in_flight or key in in_doubt or key in channels

        decision = route(request, cluster.view, cluster.settings, is_here)
        if not isinstance(decision, Serve):
            if entry.spec.name == "EXEC":
                session.end_transaction()
            raise CommandError(decision.error_text(self._context.addressing_for(session)))
        if request.may_span_slots and not request.is_queued and spans_slots(keys):
            self._context.statistics.cross_slot_calls[entry.spec.full_name] += 1

    def make_room(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Evict keys if the data exceeds `maxmemory`. The next gate refuses writes if that was not enough."""
        self._eviction.make_room()
        if session.tracker is not None and session.tracker.pending:
            self._tracking.send_pending(session.tracker)  # evictions precede this command's reply

    def check_subscriber(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """Refuse most commands of a RESP2 subscriber, which could not tell their replies from messages."""
        if session.resp == 2:
            check_runs_while_subscribed(entry.spec)

    def check_busy(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        if (busy := self._scripts.busy) is not None:
            raise CommandError(busy.busy_text)

    def hold_for_pause(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Block a command for as long as a pause applies to it, even if MULTI would only queue it."""
        pause = self._gates.pause
        if is_held := pause.holds(is_write=bool(flags & _MAY_WRITE) or is_frozen_read(self._gates, entry)):
            self._blocked.block(session, Blocked(BlockReason.PAUSE, pause.until_ms, argv))
        return is_held

    def hold_until_resumed(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Hold a command that would delay a pending pause: MIGRATE, or a write through the proxy."""
        self._blocked.block(session, Blocked(BlockReason.PAUSE, None, argv))
        return True

    def hold_on_proxy(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Hold a client of the plain port during a drain. Other clients with a `divert` pass."""
        return session.is_on_plain_port and self.hold_until_resumed(session, entry, argv, flags)

    def hold_for_delayed_shutdown(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int
    ) -> bool:
        """Hold a write that the early snapshot would lack, unless the shutdown itself may wait for it.

        Our own proxy may have a popped job behind it. Another node's MIGRATE is held, because it would delete
        keys that a kill loses here.
        """
        cluster = self._context.cluster
        is_own_proxy = cluster is not None and session.proxy_id == cluster.view.myself.id
        must_wait = bool(flags & _MAY_WRITE) and not is_own_proxy
        return must_wait and self.hold_until_resumed(session, entry, argv, flags)

    def hold_first_write(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Block a write until the shard's record is open, and have the cluster open it.

        No majority may be left that can save the record. A replica that later took over would undo the write,
        so we refuse it after a node timeout. While the cluster is down, only commands without keys get here.
        """
        if _is_queued(session, entry):
            return False
        self._context.effects.append(WriteRequested())
        queued = [] if session.transaction is None else [each for each, _ in session.transaction.kinds]
        if not self._gates.cluster_ok and admit_unrecorded(self._context, (entry, *queued)):
            return False
        assert self._context.cluster is not None
        # While the cluster serves, all writes share one deadline, or a pipeline would wait for each in turn.
        since_ms = self._context.cluster.opening_since_ms if self._gates.cluster_ok else None
        deadline_ms = (since_ms or session.steady_ms) + self._context.config.cluster_node_timeout
        if session.steady_ms >= deadline_ms:
            raise _give_up(session)
        # A retry meets the shared deadline by itself. Without `on_timeout`, a proxy's link is not held up.
        on_timeout = None if self._gates.cluster_ok else partial(_give_up, session)
        self._blocked.block(session, Blocked(BlockReason.PAUSE, deadline_ms, argv, on_timeout))
        return True

    def hold_leaving(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Block a command that may use keys which MIGRATE or a slot handoff is moving to another node."""
        if _is_queued(session, entry):
            return False
        if wait := wait_of(self._gates, session, entry, argv):
            self._blocked.block(session, wait)
        return wait is not None

    def intercept(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> bool:
        """Show the command to a test's fault injector, which may fail it, hold it or let it pass."""
        assert self._gates.interceptor is not None
        return self._gates.interceptor.intercept(session, entry, argv, flags)

    def request_marker(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> None:
        """In durable mode, end this turn with a marker in the replication stream, for replicas to confirm.

        A marker numbers the writes before it. Replies wait until enough replicas have acknowledged it.

        How it arises: a primary has been replaced and does not know it yet. A DEL finds no key there.
        Why it matters: nothing has changed, so no marker would hold the reply. But the shard has that key.
        The rule: every write command needs a marker, and with linearizable reads every read does.
        """
        if not _is_queued(session, entry):
            self._gates.marker_requests.add(entry)


def _is_queued(session: Session, entry: CommandEntry) -> bool:
    return session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI


def _give_up(session: Session) -> CommandError:
    """Return the refusal of a held write, and discard its transaction."""
    if session.transaction is not None:
        session.end_transaction()
    return CommandError(Refusal.DOWN.value)


def _password_of(argv: Arguments) -> bytes | None:
    """Return the password in an AUTH or HELLO, or None if it has none.

    A malformed command yields one word too, so that it cannot try several passwords at once.
    """
    words = [argument.upper() for argument in argv]
    if b"AUTH" not in words:
        return None
    after_auth = argv[words.index(b"AUTH") :]
    return after_auth[:3][-1]


def _names_only_shard_channels(session: Session, entry: CommandEntry, argv: Arguments) -> bool:
    """Whether a command is routed by shard channels, which replicas serve too; for EXEC, all queued ones."""
    if entry.spec.name == "EXEC" and session.transaction is not None:
        has_conditions = len(argv) > 1
        return not has_conditions and all(
            queued.spec.names_shard_channels or not queued.spec.routed_positions(arguments)
            for queued, arguments in session.transaction.queued
        )
    return entry.spec.names_shard_channels
