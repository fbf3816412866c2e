"""Takes a client's command from its arguments to its reply, by the fast path or the slow path.

The fast path asks three questions: is the client plain, is the gate open, and is the slot served here? If so,
it calls the handler directly. It inlines `CommandRunner`, because this is the hottest loop (see
`tests/bench`).

Every other command takes the slow path, `execute_checked`: first `gate_checks.py`, then `runner.py`.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Iterable, Sequence

from shoal.cluster.slots import BRACE
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, OK, QUEUED, CommandError, Reply
from shoal.node.resp.writer import encode
from shoal.node.server.clients.client_limits import ClientLimits
from shoal.node.server.command_entry import NO_CALLS, RUN_INSIDE_MULTI, SERVED, UNKNOWN, WRITES, CommandEntry
from shoal.node.server.command_table import CommandTable
from shoal.node.server.context import ServerContext
from shoal.node.server.gate_checks import GateChecks
from shoal.node.server.monitoring.command_timing import CALLS_TIMED_TOGETHER
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.suspension import Suspension
from shoal.node.server.session import Session

BULK_HEADERS = tuple(b"$%d\r\n" % size for size in range(512))
INTEGERS = tuple(b":%d\r\n" % number for number in range(512))

HTTP_PREFIXES = frozenset({b"post", b"host:"})
SPOKE_HTTP = (
    "possible attack: it speaks HTTP, as a browser does that a web page makes talk to us, and the body of its"
    " request would be read as commands"
)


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
    ) -> None:
        self._context, self._keyspace, self._gates = context, context.keyspace, context.gates
        self.table, self.entries = table, table.entries
        self._checks = checks
        self._runner, self._timer, self._propagation = runner, runner.timer, runner.propagation
        self._tracking, self._pubsub = runner.replies.tracking, runner.replies.pubsub
        self._client_limits = client_limits
        self._suspension = suspension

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
        entries, keyspace, timer, propagation = self.entries, self._keyspace, self._timer, self._propagation
        is_open, served, outgoing = self._gates.open_for, self._gates.served, self._context.outgoing
        ready_keys, credit, stopped = self._runner.ready_keys, self._client_limits.credit_bytes, []
        timer.started_ns = now_ns = timer.clock_ns()
        for session, commands in batch:
            out, unsent, waiting = session.out, session.out_bytes, iter(() if session.closing else commands)
            budget = self._client_limits.output_budget(session) if unsent else credit
            for argv in waiting:
                entry, count = entries.get(argv[0], UNKNOWN), len(argv)
                is_plain = session.plain and is_open[entry.gate] and entry.min_args <= count <= entry.max_args
                if served is not None and is_plain and (at := entry.key_position):
                    is_tagged = at < 0 or BRACE in argv[at]
                    slot = entry.slot(argv) if is_tagged else crc_hqx(argv[at], 0) & 16383
                    is_plain = served[slot] >= entry.needs_slot
                if not is_plain:
                    unsent = self._take_slow_path(session, argv, unsent)
                else:
                    if entry is not timer.shared_by:
                        timer.begin(entry)
                        if entry.reads_server_state and propagation.batch:
                            propagation.flush()
                    session.last_entry, timer.latest = entry, (session, argv)
                    handler, changes = entry.handler, keyspace.changes
                    try:
                        if count == 2:
                            reply: Reply = handler(session, argv[1])
                        elif count == 3:
                            reply = handler(session, argv[1], argv[2])
                        elif count == 4:
                            reply = handler(session, argv[1], argv[2], argv[3])
                        elif count == 5:
                            reply = handler(session, argv[1], argv[2], argv[3], argv[4])
                        else:
                            reply = handler(session, *argv[1:])
                    except Exception as error:
                        reply = self._runner.failed(entry, error)
                    if not keyspace.is_propagating:
                        session.propagated = None
                    elif keyspace.changes != changes or session.propagated is not None:
                        propagation.record_or_batch(session, argv)
                    if propagation.operations:
                        propagation.propagate_recorded(session, entry)
                    timer.calls += 1
                    if ready_keys:
                        self._runner.serve_blocked()
                    if type(reply) is bytes and (size := len(reply)) < 512:
                        data = BULK_HEADERS[size] + reply + b"\r\n"
                    elif type(reply) is int:
                        data = INTEGERS[reply] if 0 <= reply < 512 else b":%d\r\n" % reply
                    else:
                        data = b"+OK\r\n" if reply is OK else encode(reply, session.resp)
                    if data:
                        if not out:
                            outgoing.append(session)
                        out.append(data)
                        unsent += len(data)
                        if unsent <= budget and entry.is_light:
                            continue
                is_over = timer.shared_by is None and timer.is_share_over(now_ns)
                if is_over or unsent > budget or session.blocked is not None or session.closing:
                    stopped.append(self._stop(session, unsent, argv, waiting, is_plain))
                    break
            else:
                session.out_bytes = unsent
            now_ns = timer.clock_ns()
            if timer.calls >= CALLS_TIMED_TOGETHER or now_ns - timer.started_ns >= timer.slow_after_ns:
                timer.flush_at(now_ns)
        timer.flush_at(now_ns)
        return stopped

    def _take_slow_path(self, session: Session, argv: Arguments, unsent: int) -> int:
        """Leave the fast path for one command. Takes and returns the size of the client's unsent output."""
        session.out_bytes = unsent
        if not (session.only_queues and self._queue_fast(session, argv)):
            self.execute_checked(session, argv)
        self._timer.shared_by = None
        return session.out_bytes

    def _queue_fast(self, session: Session, argv: Arguments) -> bool:
        """Queue a command inside MULTI. Returns False if it needs the gate checks."""
        entry = self.entries.get(argv[0], UNKNOWN)
        if (
            not self._gates.open_for[WRITES]
            or not entry.may_be_queued
            or not entry.min_args <= len(argv) <= entry.max_args
            or (self._gates.served is not None and self._gates.served[entry.slot(argv)] != SERVED)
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
        self, session: Session, unsent: int, argv: Arguments, left: Iterable[Arguments], was_plain: bool
    ) -> Session:
        """Stop a client after `argv` and keep its remaining commands for later.

        Every large reply stops its client, so this is where the fast path logs one.
        """
        if was_plain and session.out:
            self._runner.replies.command_logs.record_reply(session, argv, len(session.out[-1]))
        session.out_bytes = unsent
        session.pending.extendleft(reversed([*left]))
        if not session.closing:
            self._client_limits.check_output(session)
        if session.blocked is not None:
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
