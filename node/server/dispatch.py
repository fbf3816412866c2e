"""Takes a client's command from its arguments to its reply, by the fast path or the slow path.

The fast path asks three questions: is the client plain, is the gate open, and is the slot served here? If so,
and if the client's ACL rules allow it, the command goes straight to `CommandRunner.run_plain`. Commands with
a compiled handler usually run in `native/` and never get here.

Every other command takes the slow path, `execute_checked`: first `gate_checks.py`, then `runner.py`.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections import deque
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from shoal.cluster.slots import BRACE
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, QUEUED, CommandError, Reply
from shoal.node.server.clients.client_limits import ClientLimits
from shoal.node.server.gate_checks import GateChecks
from shoal.node.server.monitoring.command_timing import CALLS_TIMED_TOGETHER
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.state.command_entry import (
    NO_CALLS,
    RUN_INSIDE_MULTI,
    SERVED,
    SERVED_IF_READONLY,
    UNKNOWN,
    WRITES,
    CommandEntry,
)
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

if TYPE_CHECKING:
    from shoal.node.server.native.dispatch import NativeDispatcher
    from shoal.node.server.native.scripts import NativeScripts
    from shoal.node.server.native.transactions import NativeTransactions

COMPILED_TRIES = 3
"""After this many failed offers to the compiled handlers in a row, the rest of a pipeline runs in Python."""

HTTP_PREFIXES = frozenset({b"post", b"host:"})
SPOKE_HTTP = (
    "possible attack: it speaks HTTP, as a browser does that a web page makes talk to us, and the body of its"
    " request would be read as commands"
)


class Compiled(NamedTuple):
    """The compiled code that takes commands which Python has parsed."""

    dispatcher: NativeDispatcher
    scripts: NativeScripts
    transactions: NativeTransactions


class Dispatcher:
    """The entry point for the commands of clients."""

    def __init__(
        self,
        context: ServerContext,
        table: CommandTable,
        checks: GateChecks,
        runner: CommandRunner,
        client_limits: ClientLimits,
        suspension: Suspension,
        compiled: Compiled | None,
    ) -> None:
        self._context, self._keyspace, self._gates = context, context.keyspace, context.gates
        self.table, self.entries = table, table.entries
        self._checks = checks
        self._runner, self._timer, self._propagation = runner, runner.timer, runner.propagation
        self._tracking, self._pubsub = runner.replies.tracking, runner.replies.pubsub
        self._client_limits = client_limits
        self._suspension = suspension
        self._compiled, self._tries = compiled, COMPILED_TRIES
        self._share_began_ns = 0
        runner.plug_ins.guard(table.all_entries)

    @property
    def all_entries(self) -> list[CommandEntry]:
        """All commands, with their statistics up to date."""
        self._timer.flush()
        return self.table.all_entries

    @property
    def commands_processed(self) -> int:
        """How many commands ran, for INFO."""
        return sum(entry.calls for entry in self.all_entries if entry.histogram_ns != NO_CALLS)

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT for every command."""
        for entry in self.table.all_entries:
            entry.reset_statistics()

    # --- the fast path -----------------------------------------------------------------------------

    def execute_all(self, batch: Iterable[tuple[Session, Sequence[Arguments]]]) -> list[Session]:
        """Run the commands of several clients and queue the replies. Returns the clients that had to stop."""
        stopped = self._run_all(batch)
        self._propagation.flush()
        return stopped

    def _run_all(self, batch: Iterable[tuple[Session, Sequence[Arguments]]]) -> list[Session]:
        entries, keyspace, timer = self.entries, self._keyspace, self._timer
        is_open, served, run_plain = self._gates.open_for, self._gates.served, self._runner.run_plain
        credit, stopped = self._client_limits.credit_bytes, []
        waiting: deque[Arguments] = deque()
        timer.started_ns = now_ns = timer.clock_ns()
        for session, commands in batch:
            if not session.closing:
                waiting += commands
            budget = self._client_limits.output_budget(session) if session.out_bytes else credit
            self._tries, self._share_began_ns = COMPILED_TRIES, now_ns
            while waiting:
                argv, size, slot = waiting.popleft(), 0, None
                entry, count = entries.get(argv[0], UNKNOWN), len(argv)
                is_plain = session.plain and is_open[entry.gate] and entry.min_args <= count <= entry.max_args
                if served is not None and is_plain and (at := entry.key_position):
                    slot = entry.slot(argv) if at < 0 or BRACE in argv[at] else crc_hqx(argv[at], 0) & 16383
                    is_plain = served[slot] >= entry.needs_slot or (
                        served[slot] == SERVED_IF_READONLY and session.readonly and not entry.is_write
                    )
                if not is_plain or (entry.may_grow and keyspace.data_bytes > keyspace.max_data_bytes):
                    self._take_slow_path(session, entry, argv, waiting, budget)
                elif entry.is_compiled and self._offer(session, entry, argv, waiting, budget):
                    pass
                elif session.restricted and not self._checks.is_permitted(session, entry, argv):
                    self._take_slow_path(session, entry, argv, waiting, budget)
                else:
                    size = run_plain(session, entry, argv, slot)
                    if size and entry.is_light and session.out_bytes <= budget:
                        continue
                is_over = timer.shared_by is None and timer.is_share_over(now_ns)
                if is_over or session.out_bytes > budget or session.blocked is not None or session.closing:
                    stopped.append(self._stop(session, argv, size, waiting))
            now_ns = timer.clock_ns()
            if len(timer.calls) >= CALLS_TIMED_TOGETHER or now_ns - timer.started_ns >= timer.slow_after_ns:
                timer.flush_at(now_ns)
        timer.flush_at(now_ns)
        return stopped

    def _offer(
        self, session: Session, entry: CommandEntry, argv: Arguments, waiting: deque[Arguments], budget: int
    ) -> bool:
        """Offer a command of the fast path to the compiled handlers, if that can save time.

        Switching costs as much as a Python handler. So it takes two such commands in a row, a transaction,
        or ACL rules to check.
        """
        is_followed = bool(waiting) and (
            self.entries.get(waiting[0][0], UNKNOWN).is_compiled or entry.spec.name == "MULTI"
        )
        return (is_followed or session.restricted) and self._try_compiled(session, argv, waiting, budget)

    def _try_compiled(
        self, session: Session, argv: Arguments, waiting: deque[Arguments], budget: int
    ) -> bool:
        """Offer `argv` and the commands after it, unless the tries are used up. Returns whether any ran."""
        if self._compiled is None or self._tries <= 0:
            return False
        self._leave_python()
        waiting.appendleft(argv)
        entry, room = self.entries[argv[0]], budget - session.out_bytes
        if entry.script_at:
            has_run = self._compiled.scripts.run_leading(session, waiting, room, self._share_began_ns) > 0
        elif entry.spec.name == "MULTI":
            has_run = self._compiled.transactions.run_leading(session, waiting, room)
        else:
            has_run = self._compiled.dispatcher.run_leading(session, waiting, room) > 0
        if not has_run:
            waiting.popleft()
        # Scripts always use up a try, because one that is handed over to Python gains nothing.
        self._tries = COMPILED_TRIES if has_run and not entry.script_at else self._tries - 1
        return has_run

    def _leave_python(self) -> None:
        """End the batches of the fast path, because compiled code runs next."""
        self._timer.flush()
        self._timer.shared_by = None
        self._propagation.flush()

    def _take_slow_path(
        self, session: Session, entry: CommandEntry, argv: Arguments, waiting: deque[Arguments], budget: int
    ) -> None:
        """Call `execute_checked`, unless a transaction or a removal from a full node has a shorter way."""
        if entry.spec.name == "EXEC":
            is_done = len(argv) == 1 and self._exec_compiled(session)
        elif session.only_queues:
            is_done = self._queue_fast(session, entry, argv)
        else:
            may_remove = entry.is_compiled and not entry.may_grow and self._gates.is_out_of_memory
            is_done = may_remove and session.plain and self._try_compiled(session, argv, waiting, budget)
        if not is_done:
            self.execute_checked(session, argv)
        self._timer.shared_by = None

    def _exec_compiled(self, session: Session) -> bool:
        """Offer the commands that a client has queued to the compiled handlers. Returns whether they ran."""
        if self._compiled is None or not session.only_queues:
            return False
        self._leave_python()
        return self._compiled.transactions.run_queued(session)

    def _queue_fast(self, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
        """Queue a command inside MULTI. Returns False if it needs the gate checks."""
        if (
            not self._gates.open_for[WRITES]
            or self._keyspace.is_over_limit
            or not entry.may_be_queued
            or not entry.min_args <= len(argv) <= entry.max_args
            or (self._gates.served is not None and self._gates.served[entry.slot(argv)] != SERVED)
            or (session.restricted and not self._checks.is_permitted(session, entry, argv))
        ):
            return False
        if self._timer.calls:
            self._timer.flush()  # keep the time spent on queueing out of MULTI's statistics
        if self._queue(session, entry, argv, entry.flag_bits) is QUEUED:
            session.send_bytes(b"+QUEUED\r\n")
        return True

    def _queue(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> Reply:
        transaction = session.transaction
        assert transaction is not None
        transaction.queue(entry, argv, flags)
        if transaction.queued_bytes > self._context.config.client_query_buffer_limit:
            self._context.drop(session, "its transaction exceeds client-query-buffer-limit")
            return NO_REPLY
        return QUEUED

    def _stop(
        self, session: Session, argv: Arguments, reply_bytes: int, waiting: deque[Arguments]
    ) -> Session:
        """Stop a client after `argv`, and move its waiting commands to the session.

        Every large reply stops its client, so this is where the fast path logs one.
        """
        if reply_bytes:
            self._runner.replies.command_logs.record_reply(session, argv, reply_bytes)
        session.pending.extendleft(reversed(waiting))
        waiting.clear()
        if not session.closing:
            self._client_limits.check_output(session)
        if session.blocked is not None and not session.blocked.argv:  # compiled code sets it for its scripts
            session.blocked.argv = argv
            self._suspension.set_command(session, argv)
        return session

    # --- the slow path -----------------------------------------------------------------------------

    def execute_checked(self, session: Session, argv: Arguments) -> None:
        """Run or queue one command, or refuse it at the first closed gate."""
        if self._timer.calls:
            self._timer.flush()
        if self._propagation.batch:
            self._propagation.flush()
        if session.divert is not None:
            session.divert(session, argv)
            return
        entry: CommandEntry | None = None
        try:
            entry = self.table.find(argv)
            self._tracking.running = session
            reply = self._check_and_run(session, entry, argv)
        except CommandError as error:
            if entry is None and argv[0].lower() in HTTP_PREFIXES:
                self._context.drop(session, SPOKE_HTTP)
                return
            if entry is not None:
                entry.rejected_calls += 1
            known = entry or self.entries.get(argv[0].lower())
            reply = _fail_transaction(session, known, error)
            self._context.statistics.count_error(reply)
        self._tracking.running = self._pubsub.running = None
        self._runner.finish(session, entry, argv, reply)

    def _check_and_run(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        # Subcommands always come this way, but need no checks where the fast path would make none.
        is_plain = session.plain and self._gates.open_for[entry.gate] and not self._keyspace.is_over_limit
        is_durable = self._context.config.cluster_durable_replicas
        if not is_plain or session.restricted or entry.names_keys or is_durable:
            flags = self._checks.check(session, entry, argv)
            is_queued = session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI
            if self._checks.hold(session, entry, argv, flags, is_queued=is_queued):
                return NO_REPLY
            if is_queued:
                return self._queue(session, entry, argv, flags)
        self._pubsub.running = session
        return self._runner.run(session, entry, argv)


def _fail_transaction(session: Session, entry: CommandEntry | None, error: CommandError) -> CommandError:
    """Mark the client's transaction as failed, if there is one. Returns the error to reply with.

    If EXEC itself is refused, the transaction ends. The client assumes so in any case, and its next commands
    would otherwise be queued instead of run.
    """
    transaction = session.transaction
    if transaction is None:
        return error
    if entry is None or entry.spec.name != "EXEC":
        transaction.broken = True
        return error
    session.end_transaction()
    return CommandError(b"EXECABORT Transaction discarded because of: " + error.text.removeprefix(b"ERR "))
