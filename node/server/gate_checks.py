"""The checks before a command, in the order in which Redis's clients expect errors."""

from __future__ import annotations

from shoal.cluster.routing import Request, Serve, route, spans_slots
from shoal.node.commands.spec import Flag
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.clients.postponed import PostponedCommands
from shoal.node.server.clients.pubsub import check_runs_while_subscribed
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.cluster.single_shard.command_check import admit
from shoal.node.server.durable.command_check import (
    check_can_confirm,
    check_durable,
    is_frozen_read,
    request_marker,
)
from shoal.node.server.durable.outage_check import timeout_of, waits_for_outage
from shoal.node.server.jobs.eviction import Eviction
from shoal.node.server.scripting.scripts import Scripts
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.leaving_keys import wait_of
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of

_ENDS_TRANSACTION = frozenset({"EXEC", "DISCARD", "QUIT", "RESET"})

_MAY_WRITE = Flag.WRITE | Flag.MAY_REPLICATE
_NO_AUTH, _NO_MULTI, _WRITE, _ANY_WRITE = map(int, (Flag.NO_AUTH, Flag.NO_MULTI, Flag.WRITE, _MAY_WRITE))
"""Ints are faster to test than enum members."""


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
        self._acl = acl
        self._scripts = scripts
        self._eviction = eviction
        self._tracking = tracking
        self._blocked = blocked
        self._postponed = PostponedCommands(context, blocked)
        self._gates = context.gates

    def check(self, session: Session, entry: CommandEntry, argv: Arguments) -> int:
        """Raise CommandError at the first closed gate. Returns the flags of the command or of its script.

        A single shard may disconnect the client instead, and an outage puts the remaining checks off. `hold`
        then keeps the command from running.
        """
        flags = entry.flag_bits
        if session.must_authenticate and not flags & _NO_AUTH:
            raise CommandError("NOAUTH Authentication required.")
        if session.transaction is not None and flags & _NO_MULTI:
            raise CommandError("ERR Command not allowed inside a transaction")
        if session.restricted:
            self._acl.check(session, entry.spec, argv)
        if entry.script_at:
            flags = int(self._scripts.flags_of_call(entry, argv))
        is_exec = entry.spec.name == "EXEC"
        if is_exec and len(argv) > 1:
            flags &= ~int(Flag.LOADING | Flag.STALE)  # its conditions read keys
        is_write = bool(flags & _WRITE) or (is_exec and _queued(session, Flag.WRITE))
        if self._context.cluster is not None:
            if self._waits_for_outage(session, entry, flags):
                if self._gates.cannot_confirm:
                    session.skip_confirmation()  # of MOVED or a syntax error
                if entry.names_keys and not self._gates.serves_any_slot:
                    self._check_slot(session, entry, argv, is_write, will_wait=True)
                return flags
            if self._gates.serves_any_slot and not admit(self._context, session, entry, is_write=is_write):
                return flags
            if self._context.cluster.terms is not None:
                check_durable(self._gates, session, entry)
            if entry.names_keys:
                self._check_slot(session, entry, argv, is_write)
        if self._eviction.limit and not self._gates.is_script_suspended:
            self._eviction.make_room()
            if session.tracker is not None and session.tracker.pending:
                self._tracking.send_pending(session.tracker)  # evictions precede this command's reply
        if self._gates.is_out_of_memory and _needs_memory(session, entry, flags):
            raise CommandError("OOM command not allowed when used memory > 'maxmemory'.")
        if is_write:
            self._gates.check_writable()
        elif self._gates.lacks_durable_replicas:
            check_can_confirm(self._context, entry)
        if session.subscriptions is not None and session.resp == 2:
            check_runs_while_subscribed(entry.spec)
        if self._gates.is_stale_replica and not _allowed(session, entry, flags, Flag.STALE):
            raise CommandError(
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
            )
        if self._gates.loading or self._gates.async_loading:
            self._check_runs_while_loading(session, entry, flags)
        if session.is_replica_link and flags & (_MAY_WRITE | Flag.READONLY):
            raise CommandError("ERR Replica can't interact with the keyspace")
        if (busy := self._scripts.busy) is not None and not flags & Flag.ALLOW_BUSY:
            raise CommandError(busy.busy_text)
        return flags

    def hold(
        self, session: Session, entry: CommandEntry, argv: Arguments, flags: int, *, is_queued: bool
    ) -> bool:
        """Block the client if an outage, a pause or a migration delays its command. Returns whether it does.

        A pause also holds a command that MULTI would only queue. Unlike in Redis, it never holds CLIENT
        UNPAUSE, so an operator can end a pause that is too long.
        """
        if session.closing and self._gates.serves_any_slot:
            return True
        if self._waits_for_outage(session, entry, flags):
            self._postponed.add(session, argv, None if is_queued else timeout_of(entry, argv, session.now_ms))
            return True
        may_write = _may_write(session, entry, flags)
        if (
            not session.is_replica_link
            and self._gates.pause.holds(is_write=may_write or is_frozen_read(self._context, entry))
            and entry.spec.full_name != "client|unpause"
        ):
            self._blocked.block(session, Blocked(BlockReason.PAUSE, self._gates.pause.until_ms, argv))
            return True
        if (self._gates.migrating_keys or self._gates.paused_slots) and not is_queued:
            wait = wait_of(self._gates, session, entry, argv, may_write=may_write)
            if wait is not None:
                self._blocked.block(session, wait)
                return True
        if self._gates.awaits_command:
            request_marker(self._context, entry, may_write=may_write)
        return False

    def admits(self, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
        """`check` and `hold` for a command that is not queued. Returns whether it may run now."""
        return not self.hold(session, entry, argv, self.check(session, entry, argv), is_queued=False)

    def _waits_for_outage(self, session: Session, entry: CommandEntry, flags: int) -> bool:
        if not (self._gates.cannot_confirm or self._gates.delays_clients):
            return False
        return waits_for_outage(self._context, session, entry, may_write=_may_write(session, entry, flags))

    def _check_slot(
        self,
        session: Session,
        entry: CommandEntry,
        argv: Arguments,
        is_write: bool,
        *,
        will_wait: bool = False,
    ) -> None:
        """Raise a redirect or a cluster error unless this node serves the command's keys.

        A command that will wait for an outage gets no ASK: the deletion of its key may be unconfirmed.
        """
        cluster = self._context.cluster
        assert cluster is not None
        keys = keys_of(session.transaction, entry, argv)
        if not keys:
            return
        request = Request(
            keys,
            is_write=is_write,
            is_shard_pubsub=_names_only_shard_channels(session, entry, argv),
            is_migrate=entry.spec.name == "MIGRATE",
            asking=session.asking or bool(entry.spec.flags & Flag.ASKING),
            readonly=session.readonly,
            is_queued=session.transaction is not None and entry.spec.name != "EXEC",
            may_span_slots=self._gates.serves_any_slot,
        )
        # A key that expires in flight is still ours: its copy could overwrite a write on the target.
        database, in_flight = session.db, self._gates.migrating_keys
        decision = route(
            request,
            cluster.view,
            cluster.settings,
            lambda key: will_wait or database.peek(key) is not None or key in in_flight,
        )
        if not isinstance(decision, Serve):
            if entry.spec.name == "EXEC":
                session.end_transaction()
            raise CommandError(
                decision.error_text(cluster.settings.preferred_endpoint_type, tls=session.is_tls)
            )
        if request.may_span_slots and not request.is_queued and spans_slots(keys):
            self._context.statistics.cross_slot_calls[entry.spec.full_name] += 1

    def _check_runs_while_loading(self, session: Session, entry: CommandEntry, flags: int) -> None:
        """Raise LOADING unless the command, or every queued command for EXEC, may run during loading."""
        if self._gates.loading:
            is_refused = not _allowed(session, entry, flags, Flag.LOADING)
        else:
            is_exec = entry.spec.name == "EXEC"
            is_refused = bool(flags & Flag.NO_ASYNC_LOADING) or (
                is_exec and _queued(session, Flag.NO_ASYNC_LOADING)
            )
        if is_refused:
            raise CommandError("LOADING Redis is loading the dataset in memory")


def _names_only_shard_channels(session: Session, entry: CommandEntry, argv: Arguments) -> bool:
    """Whether a command is routed by shard channels, which replicas serve too; for EXEC, all queued ones."""
    if entry.spec.name == "EXEC" and session.transaction is not None:
        has_conditions = len(argv) > 1
        return not has_conditions and all(
            queued.spec.names_shard_channels or not queued.spec.routed_positions(arguments)
            for queued, arguments in session.transaction.queued
        )
    return entry.spec.names_shard_channels


def _may_write(session: Session, entry: CommandEntry, flags: int) -> bool:
    return bool(flags & _ANY_WRITE) or (entry.spec.name == "EXEC" and _queued(session, _MAY_WRITE))


def _queued(session: Session, flags: Flag) -> bool:
    return session.transaction is not None and bool(session.transaction.flags_of_any & flags)


def _allowed(session: Session, entry: CommandEntry, flags: int, flag: Flag) -> bool:
    """Whether a command with these flags may run in a state such as LOADING; for EXEC, all queued ones."""
    if entry.spec.name == "EXEC" and session.transaction is not None:
        return bool(session.transaction.flags_of_all & flags & flag)
    return bool(flags & flag)


def _needs_memory(session: Session, entry: CommandEntry, flags: int) -> bool:
    """Whether a command is refused while out of memory. Queueing any command needs memory."""
    name = entry.spec.name
    if name == "EXEC" and session.transaction is not None:
        return bool(session.transaction.flags_of_any & Flag.DENYOOM)
    is_queued = session.transaction is not None and name not in _ENDS_TRANSACTION
    return is_queued or bool(flags & Flag.DENYOOM)
