"""From an argument vector to a reply: which command it is, whether it may run, and what follows from it.

Most commands come from a client in no special state to a server in no special state, name at most one key,
and that key is ours. For these `execute_all` asks three questions and runs the command. Whatever does not
pass all three goes through `execute_carefully`, and there through every gate, see `gates.py`.
"""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Callable, Iterable, Sequence
from traceback import format_exc
from typing import TYPE_CHECKING

from shoal.cluster.effects import Level, Note
from shoal.cluster.slots import BRACE
from shoal.node.commands.spec import Flag
from shoal.node.persistence.errors import RdbError
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, OK, QUEUED, CommandError, Pushes, Reply
from shoal.node.resp.writer import encode
from shoal.node.server import gate_checks
from shoal.node.server.command_entry import RUN_INSIDE_MULTI, SERVED, UNKNOWN, WRITES, CommandEntry
from shoal.node.server.command_table import CommandTable
from shoal.node.server.effects import CloseSession
from shoal.node.server.monitoring.command_timing import CALLS_TIMED_TOGETHER
from shoal.node.server.session import ReplyMode, Session

if TYPE_CHECKING:
    from shoal.node.server.server import Server

BULK_HEADERS = tuple(b"$%d\r\n" % size for size in range(512))
INTEGERS = tuple(b":%d\r\n" % number for number in range(512))

WORDS_OF_HTTP = frozenset({b"post", b"host:"})
SPOKE_HTTP = (
    "possible attack: it speaks HTTP, as a browser does that a web page makes talk to us, and the body of its"
    " request would be read as commands"
)


class Dispatcher:
    """Runs the commands of one server."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.keyspace = server.keyspace
        self.timer = server.timer
        self.table = CommandTable(server.config.renamed_commands)
        self.entries = self.table.entries

    @property
    def all_entries(self) -> list[CommandEntry]:
        """Every command and what was counted of it, up to now."""
        self.timer.settle()
        return self.table.all_entries

    @property
    def commands_processed(self) -> int:
        """How many commands ran, for INFO."""
        return sum(entry.calls for entry in self.all_entries)

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT for every command."""
        for entry in self.table.all_entries:
            entry.reset_statistics()

    # --- the short way, the hottest loop: `run` is spelled out in it --------------------------------

    def execute(self, session: Session, argv: Arguments) -> None:
        """Run one command of a client and queue its reply."""
        self.execute_all([(session, (argv,))])

    def execute_all(self, batch: Iterable[tuple[Session, Sequence[Arguments]]]) -> list[Session]:
        """Run the commands of some clients and queue their replies; returns those it was not through with."""
        stopped = self._run_all(batch)
        self.server.propagation.settle()
        return stopped

    def _run_all(self, batch: Iterable[tuple[Session, Sequence[Arguments]]]) -> list[Session]:
        entries, server, keyspace, watch = self.entries, self.server, self.keyspace, self.timer
        propagation, is_open, stopped = server.propagation, server.gates.open_for, []
        served, ready_keys, credit = (
            server.gates.served,
            server.blocked_on_keys.ready,
            server.client_limits.credit_bytes,
        )
        watch.started_ns = now_ns = watch.clock_ns()
        for session, commands in batch:
            out, unsent, waiting = session.out, session.out_bytes, iter(() if session.closing else commands)
            room = server.client_limits.room(session) if unsent else credit
            for argv in waiting:
                entry, count = entries.get(argv[0], UNKNOWN), len(argv)
                is_plain = session.plain and is_open[entry.gate] and entry.min_args <= count <= entry.max_args
                if served is not None and is_plain and (at := entry.key_position):
                    is_tagged = at < 0 or BRACE in argv[at]
                    slot = entry.slot(argv) if is_tagged else crc_hqx(argv[at], 0) & 16383
                    is_plain = served[slot] >= entry.needs_slot
                if not is_plain:
                    unsent = self._run_carefully(session, argv, unsent)
                else:
                    if entry is not watch.shared_by:
                        watch.begin(entry)
                        if entry.looks_beyond_keys:
                            propagation.settle()
                    session.last_entry, watch.latest = entry, (session, argv)
                    changes = keyspace.changes
                    try:
                        if count == 2:
                            reply: Reply = entry.handler(session, argv[1])
                        elif count == 3:
                            reply = entry.handler(session, argv[1], argv[2])
                        elif count == 4:
                            reply = entry.handler(session, argv[1], argv[2], argv[3])
                        elif count == 5:
                            reply = entry.handler(session, argv[1], argv[2], argv[3], argv[4])
                        else:
                            reply = entry.handler(session, *argv[1:])
                    except Exception as error:
                        reply = self.failed(entry, error)
                    if not keyspace.is_propagating:
                        session.propagated = None  # nobody is to hear of it
                    elif keyspace.changes != changes or session.propagated is not None:
                        propagation.propagate(session, argv)
                    if propagation.operations:
                        propagation.propagate_recorded(session, entry)
                    watch.calls += 1
                    if ready_keys:
                        server.blocked_on_keys.serve(session)
                    if type(reply) is bytes and (size := len(reply)) < 512:
                        data = BULK_HEADERS[size] + reply + b"\r\n"
                    elif type(reply) is int:
                        data = INTEGERS[reply] if 0 <= reply < 512 else b":%d\r\n" % reply
                    else:
                        data = b"+OK\r\n" if reply is OK else encode(reply, session.resp)
                    if data:
                        if not out:
                            server.outgoing.append(session)
                        out.append(data)
                        unsent += len(data)
                        if unsent <= room and entry.is_light:
                            continue
                is_over = watch.shared_by is None and watch.is_share_over(now_ns)
                if is_over or unsent > room or session.blocked is not None or session.closing:
                    stopped.append(self._stopped(session, unsent, argv, waiting, is_plain))
                    break
            else:
                session.out_bytes = unsent
            now_ns = watch.clock_ns()
            if watch.calls >= CALLS_TIMED_TOGETHER or now_ns - watch.started_ns >= watch.slow_after_ns:
                watch.settle_at(now_ns)
        watch.settle_at(now_ns)
        return stopped

    def _run_carefully(self, session: Session, argv: Arguments, unsent: int) -> int:
        """`execute_carefully`, where a client is owed so many bytes; returns how many it is owed then."""
        session.out_bytes = unsent
        if not (session.only_queues and self._queue_at_once(session, argv)):
            self.execute_carefully(session, argv)
        self.timer.shared_by = None
        return session.out_bytes

    def _queue_at_once(self, session: Session, argv: Arguments) -> bool:
        """Queue a command of a transaction the short way; False if it needs a closer look."""
        server, entry = self.server, self.entries.get(argv[0], UNKNOWN)
        if (
            not server.gates.open_for[WRITES]
            or not entry.may_be_queued
            or not entry.min_args <= len(argv) <= entry.max_args
            or (server.gates.served is not None and server.gates.served[entry.slot(argv)] != SERVED)
        ):
            return False
        if self.timer.calls:
            self.timer.settle()  # MULTI has ended, and took less than all that follows
        if self._queue(session, entry, argv, entry.flag_bits) is QUEUED:
            session.send_bytes(b"+QUEUED\r\n")
        return True

    def _queue(self, session: Session, entry: CommandEntry, argv: Arguments, flags: int) -> Reply:
        transaction = session.transaction
        assert transaction is not None
        transaction.queue(entry, argv, flags)
        if transaction.queued_bytes > self.server.config.client_query_buffer_limit:
            self.server.context.drop(session, "its transaction exceeds client-query-buffer-limit")
            return NO_REPLY
        return QUEUED

    def _stopped(
        self, session: Session, unsent: int, argv: Arguments, left: Iterable[Arguments], was_plain: bool
    ) -> Session:
        """A client waits, is owed much or leaves after this command: the others stay for later.

        That is so after every long reply. If it did not take the short way, it has been noted.
        """
        if was_plain and session.out:
            self.server.command_logs.note_reply(session, argv, len(session.out[-1]))
        session.out_bytes = unsent
        session.pending.extendleft(reversed([*left]))
        if not session.closing:
            self.server.client_limits.check_output(session)
        if session.blocked is not None:
            session.blocked.words = argv
            self.server.scripts.suspension.spell(session, argv)
        return session

    def failed(self, entry: CommandEntry, error: Exception) -> CommandError:
        """Count an error. One no handler should raise goes to the log; its client is told, others go on."""
        if not isinstance(error, CommandError):
            told = CommandError(f"ERR internal error in '{entry.spec.full_name}' command, see the log")
            self.server.effects.append(Note(Level.WARNING, f"{told}\n{format_exc()}"))
            error = told
        if isinstance(error.__cause__, RdbError):
            why = f"'{entry.spec.full_name}' was given bad data, integrity check failed: {error.__cause__}"
            self.server.effects.append(Note(Level.WARNING, why))
        entry.failed_calls += 1
        if not error.counted:
            self.server.count_error(error)
        return error

    def run(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """Run a command that has passed every gate. An error it raises is its reply."""
        keyspace = self.keyspace
        changes = keyspace.changes
        reply: Reply
        self.timer.settle()
        session.last_entry = entry
        try:
            reply = entry.handler(session, *argv[entry.skip :])
        except Exception as error:
            reply = self.failed(entry, error)
        if keyspace.changes != changes or session.propagated is not None:
            self.server.propagation.record(session, argv)
        if session.tracker is not None:
            self.server.tracking.command_ran(session.tracker, entry, argv)
        session.last_entry = entry  # again, if it ran others
        self.timer.time_call(session, entry, argv)
        return reply

    def go_on(self, session: Session, command: Callable[[], Reply]) -> Reply:
        """Run the rest of a command whose client has waited; NO_REPLY if it has to wait on.

        The command was counted when it began to wait; the time it takes now is added to that. Was it slow, it
        is noted now, and not when it began to wait.
        """
        entry = session.last_entry
        assert entry is not None
        self.timer.settle()
        changes = self.keyspace.changes
        self.server.tracking.running = session
        try:
            reply = command()
        except Exception as error:
            reply = self.failed(entry, error)
        self.server.tracking.running = None
        if self.keyspace.changes != changes or session.propagated is not None:
            self.server.propagation.record(session, [])
        if self.server.propagation.operations:
            self.server.propagation.propagate_recorded(session)
        blocked = session.blocked
        words = blocked.words if reply is not NO_REPLY and blocked is not None else None
        if words and session.tracker is not None:
            self.server.tracking.command_ran(session.tracker, entry, words)
        self.timer.add_to_call(session, entry, words, self.timer.started_ns)
        return reply

    # --- the careful way ---------------------------------------------------------------------------

    def execute_carefully(self, session: Session, argv: Arguments) -> None:
        """Run or queue one command of a client, or refuse it at the first gate that is closed."""
        if self.timer.calls:  # what ran before
            self.timer.settle()
        self.server.propagation.settle()
        entry: CommandEntry | None = None
        try:
            entry = self.table.find(argv)
            self.server.tracking.running = session
            reply = self._pass_gates(session, entry, argv)
        except CommandError as error:
            if entry is None and argv[0].lower() in WORDS_OF_HTTP:
                self.server.context.drop(session, SPOKE_HTTP)
                return
            if entry is not None:
                entry.rejected_calls += 1
            known = entry or self.entries.get(argv[0].lower())
            reply = _spoil_transaction(session, known, error)
            self.server.count_error(reply)
        if self.server.propagation.operations:
            self.server.propagation.propagate_recorded(session, entry)
        self.server.tracking.running = self.server.pubsub.running = None
        self._answer(session, entry, argv, reply)
        if self.server.pubsub.held:
            self.server.pubsub.send_held()
        if self.server.blocked_on_keys.ready:
            self.server.blocked_on_keys.serve()

    def apply(self, session: Session, argv: Arguments) -> Reply:
        """Run or queue one command of a stream that passed every gate where it was made: our primary's.

        Nothing is sent, and nothing propagated that the stream does not hold already.
        """
        try:
            entry, argv = self.table.find_replayed(argv)
        except CommandError as error:
            return error
        if session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI:
            session.transaction.queue(entry, argv, entry.flag_bits)
            return QUEUED
        reply = self.run(session, entry, argv)
        if self.server.blocked_on_keys.ready:
            self.server.blocked_on_keys.serve()
        return reply

    def _pass_gates(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        flags = gate_checks.check(session, entry, argv)
        is_queued = session.transaction is not None and entry.spec.name not in RUN_INSIDE_MULTI
        if gate_checks.hold(session, entry, argv, flags, is_queued=is_queued):
            return NO_REPLY
        if is_queued:
            return self._queue(session, entry, argv, flags)
        self.server.pubsub.running = session
        return self.perform(session, entry, argv)

    def perform(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """`run`, shown to those who MONITOR, and without a trace for a client that wants to leave none."""
        if entry.script_at and self.server.monitors:
            self.server.show_to_monitors(session, argv)
        try:
            if session.no_touch and not entry.is_write and entry.spec.name != "TOUCH":
                return self._run_without_touching(session, entry, argv)
            return self.run(session, entry, argv)
        finally:  # afterwards, so that EXEC follows the commands it ran
            if self.server.monitors and not entry.spec.flags & (Flag.ADMIN | Flag.SKIP_MONITOR):
                self.server.show_to_monitors(session, argv)

    def _run_without_touching(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """Run a command that reads, and let its keys look as long unread as before: CLIENT NO-TOUCH."""
        db = session.db
        before = [(key, db.access_table(key).get(key)) for key in gate_checks.keys_of(session, entry, argv)]
        reply = self.run(session, entry, argv)
        for key, last_access in before:
            if last_access is not None:
                db.restore_access(key, last_access)
        return reply

    def answer_later(self, session: Session, argv: Arguments, reply: Reply) -> None:
        """Queue the reply of the command that a client has waited for."""
        self._answer(session, session.last_entry, argv, reply)

    def _answer(self, session: Session, entry: CommandEntry | None, argv: Arguments, reply: Reply) -> None:
        """Queue a reply as CLIENT REPLY says, and let the one-shot ASKING lapse."""
        if session.blocked is not None:
            return  # its command is not over
        if session.asking and (entry is None or entry.spec.name != "ASKING") and session.transaction is None:
            session.asking = False
        tracker = session.tracker
        if tracker is not None and tracker.caching and _ends_caching(session, entry):
            tracker.caching = False
        if session.is_replica_link:
            if reply is not NO_REPLY:  # it would stand in the middle of the stream
                session.server.replication.refuse_reply(session, entry, reply)
                session.server.effects.append(CloseSession(session))
            return
        mode = session.reply_mode
        if reply is not NO_REPLY and (mode is ReplyMode.ON or type(reply) is Pushes):
            owed = session.out_bytes
            session.send(reply)
            self.server.command_logs.note_reply(session, argv, session.out_bytes - owed)
        if mode is ReplyMode.SKIP_NEXT:
            session.reply_mode = ReplyMode.SKIP
        elif mode is ReplyMode.SKIP:
            session.reply_mode = ReplyMode.ON
        if tracker is not None and tracker.pending:
            session.server.tracking.tell_pending(tracker)


def _ends_caching(session: Session, entry: CommandEntry | None) -> bool:
    """Whether CLIENT CACHING lapses with this command: with the next, or with the next transaction's EXEC."""
    return session.transaction is None and (entry is None or not entry.spec.name.startswith("CLIENT|"))


def _spoil_transaction(session: Session, entry: CommandEntry | None, error: CommandError) -> CommandError:
    """What a refusal inside MULTI leads to: EXEC will run nothing. Returns what the client is told.

    If EXEC itself is refused, the transaction is over. Its client takes it for over in any case, and what it
    says next would be queued instead of run.
    """
    transaction = session.transaction
    if transaction is None:
        return error
    if entry is None or entry.spec.name != "EXEC":
        transaction.broken = True
        return error
    session.end_transaction()
    return CommandError(b"EXECABORT Transaction discarded because of: " + error.text.removeprefix(b"ERR "))
