"""Runs a command that has passed the checks of `gate_table.py`, and does everything that must follow it.

There are two steps, whether the command comes from a client, a script, the primary or the AOF:

1. `after_call` follows every call of a handler, also inside a transaction or script. It records the changes,
   tracks the keys that were read and measures the call.
2. `finish` follows the outermost command. It propagates the recorded changes as one unit, queues the reply
   and serves the clients that are blocked on the changed keys.

The compiled counterpart is `native/dispatch.pyx`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from traceback import format_exception
from typing import NoReturn

from shoal.cluster.effects import Level
from shoal.node.commands.spec import Flag
from shoal.node.persistence.errors import RdbError
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import NO_REPLY, CommandError, Reply
from shoal.node.server.clients.blocked_on_keys import BlockedOnKeys
from shoal.node.server.clients.replies import Replies
from shoal.node.server.monitoring.command_timing import CommandTimer
from shoal.node.server.monitoring.meter import MeteredCall
from shoal.node.server.monitoring.monitor import Monitors
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of
from shoal.node.server.writes.failed_writes import INTERNAL_ERROR, PlugInCalls, is_fatal
from shoal.node.server.writes.propagation import Propagation


class CommandRunner:
    """Calls the command handlers of one server."""

    def __init__(
        self,
        context: ServerContext,
        timer: CommandTimer,
        propagation: Propagation,
        replies: Replies,
        blocked_on_keys: BlockedOnKeys,
        monitors: Monitors,
    ) -> None:
        self._context = context
        self.timer = timer
        self.propagation = propagation
        self.replies = replies
        self.blocked_on_keys = blocked_on_keys
        self.monitors = monitors
        self._keyspace = context.keyspace
        self._blocked = blocked_on_keys.clients
        self._tracking = replies.tracking
        self._pubsub = replies.pubsub
        self.ready_keys = blocked_on_keys.ready
        self.plug_ins = PlugInCalls(context, propagation)
        self._metered: list[MeteredCall] = []
        """The calls that the next reply answers: one command, or those of a transaction."""

    # --- calling a handler -------------------------------------------------------------------------

    def run(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """Run a command with `call`, show it to MONITOR clients, and honor CLIENT NO-TOUCH."""
        monitors = self.monitors
        # EVAL and FCALL are shown first, so that they precede the commands of their script.
        if entry.script_at and monitors.sessions:
            monitors.feed(session, entry, argv)
        if session.no_touch and not entry.is_write and entry.spec.name != "TOUCH":
            reply = self._call_without_touching(session, entry, argv)
        else:
            reply = self.call(session, entry, argv)
        if monitors.sessions and not entry.spec.flags & (Flag.ADMIN | Flag.SKIP_MONITOR):
            monitors.feed(session, entry, argv)  # afterwards, so that EXEC follows its commands
        return reply

    def call(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """Call a command's handler. An error that it raises becomes the reply."""
        timer = self.timer
        changes = self._keyspace.changes
        reply: Reply
        timer.start()
        session.last_entry = entry
        try:
            reply = entry.handler(session, *argv[entry.skip :])
        except Exception as error:
            reply = self.failed(entry, error)
        # EXEC has run other commands. They restarted the timer, so their time is not counted twice.
        session.last_entry = entry
        timer.started_ns = self.after_call(session, entry, argv, changes, timer.started_ns)
        return reply

    def run_uncounted(self, session: Session, entry: CommandEntry, argv: Arguments) -> None:
        """Run and propagate a write without a reply or statistics. Raises the handler's error."""
        changes = self._keyspace.changes
        try:
            reply = entry.handler(session, *argv[entry.skip :])
        except Exception as error:
            if is_fatal(entry, error):
                self.stop(entry, error)
            self.propagation.propagate_each()  # what a plug-in has left behind
            raise
        self._record(session, argv, changes)
        self.propagation.propagate_each()
        if isinstance(reply, CommandError):
            raise reply

    def _call_without_touching(self, session: Session, entry: CommandEntry, argv: Arguments) -> Reply:
        """Call a read command and restore the last access of its keys."""
        store = session.db.store
        before = [(key, store.last_access(key)) for key in keys_of(session.transaction, entry, argv)]
        reply = self.call(session, entry, argv)
        for key, last_access in before:
            if last_access is not None:
                store.set_last_access(key, *last_access)
        return reply

    def resume(
        self, session: Session, entry: CommandEntry, argv: Arguments, write: Callable[[], Reply]
    ) -> Reply:
        """Like `call`, for the final `write` of a long command that has prepared it in steps.

        Other clients have run between those steps (`jobs/stepping.py`), so the write is timed on its own.
        """
        timer = self.timer
        changes = self._keyspace.changes
        timer.start()
        self._tracking.running = self._pubsub.running = session
        try:
            reply = write() if entry.spec.plug_in is None else self.plug_ins.call(session, write)
        except Exception as error:
            reply = self.failed(entry, error)
        self._tracking.running = self._pubsub.running = None
        timer.started_ns = self.after_call(session, entry, argv, changes, timer.started_ns, is_resumed=True)
        return reply

    def retry(self, session: Session, attempt: Callable[[], Reply]) -> bool:
        """Retry the command of a client that is blocked on keys. Returns whether it has finished.

        `attempt` returns NO_REPLY if there is still nothing to take. The client then stays blocked.
        """
        entry = session.last_entry
        blocked = session.blocked
        timer = self.timer
        assert entry is not None and blocked is not None
        timer.start()
        changes = self._keyspace.changes
        self._tracking.running = session
        if entry.spec.plug_in is not None:
            attempt = partial(self.plug_ins.call, session, attempt)
        try:
            reply = attempt()
        except Exception as error:
            reply = self.failed(entry, error)
        self._tracking.running = None
        argv = [] if reply is NO_REPLY else blocked.argv
        timer.started_ns = self.after_call(session, entry, argv, changes, timer.started_ns, is_resumed=True)
        if reply is NO_REPLY:
            self.finish(session, entry, argv, reply)
            return False
        self.finish_blocked(session, reply)
        return True

    def failed(self, entry: CommandEntry, error: Exception) -> CommandError:
        """Count a failed call and return its reply. An unexpected exception is logged, or stops the node."""
        if is_fatal(entry, error):
            self.stop(entry, error)
        if not isinstance(error, CommandError):
            internal = CommandError(f"{INTERNAL_ERROR} '{entry.spec.full_name}' command, see the log")
            self._context.log(Level.WARNING, "".join([f"{internal}\n", *format_exception(error)]))
            error = internal
        if isinstance(error.__cause__, RdbError):
            text = f"'{entry.spec.full_name}' was given bad data, integrity check failed: {error.__cause__}"
            self._context.log(Level.WARNING, text)
        entry.failed_calls += 1
        error.command = entry.spec.name
        if not error.counted:
            self._context.statistics.count_error(error)
        return error.with_traceback(None)  # or a cycle would keep all that the command had built

    def stop(self, entry: CommandEntry, error: Exception) -> NoReturn:
        """Stop the node, because a command may have changed more than it has recorded."""
        self._context.stop(entry.spec.name, error)

    # --- what follows a command --------------------------------------------------------------------

    def after_call(
        self,
        session: Session,
        entry: CommandEntry,
        argv: Arguments,
        changes: int,
        began_ns: int,
        is_resumed: bool = False,
    ) -> int:
        """Record, track and measure a call. Returns the time at which it ended.

        `changes` is `Keyspace.changes` before the call. A command that blocks or is suspended is counted at
        once, but enters the slow log only when it finishes. Its later calls have `is_resumed` set, and an
        empty `argv` if the client stays blocked.
        """
        self._record(session, argv, changes)
        if session.tracker is not None and argv:
            self._tracking.command_ran(session.tracker, entry, argv)
        timer = self.timer
        clock_ns = timer.clock_ns  # a local is faster to call than an attribute
        now_ns = clock_ns()
        elapsed_ns = now_ns - began_ns
        entry.nanoseconds += elapsed_ns
        if not is_resumed:
            entry.histogram_ns[elapsed_ns.bit_length()] += 1
            self._context.statistics.commands += 1
            if not session.is_on_plain_port:  # that port counts them, wherever they run
                session.client.total_commands += 1
        if session.is_metered and entry.is_metered and argv:
            self._metered.append((session.db, entry, argv, session.db.home_slot, elapsed_ns, 0, is_resumed))
        if elapsed_ns >= timer.slow_after_ns and (argv if is_resumed else session.blocked is None):
            timer.record_slow(session, entry, argv, elapsed_ns // 1000)
        return now_ns

    def _record(self, session: Session, argv: Arguments, changes: int) -> None:
        """Add a command to the writes to propagate, if it has changed data or asked to propagate something.

        `changes` is `Keyspace.changes` before the call.

        A handler sets `session.propagated` to the commands that replace it, as SPOP becomes SREM.
        """
        if not self._keyspace.is_propagating:
            session.propagated = None
        elif self._keyspace.changes != changes or session.propagated is not None:
            self.propagation.record(session, argv)

    def finish(self, session: Session, entry: CommandEntry | None, argv: Arguments, reply: Reply) -> None:
        """Propagate what a command changed, queue its reply and serve blocked clients."""
        if self.propagation.unit:
            self.propagation.propagate_recorded(session, entry)
        if session.takes_replies:
            size = self.replies.send(session, entry, argv, reply)
            if self._metered:
                self.timer.meter.count(self._metered, size)
            # The messages that the command has published to its own client follow its reply.
            if self._pubsub.held:
                self._pubsub.send_held()
        if self.ready_keys:
            self.serve_blocked()

    def finish_blocked(self, session: Session, reply: Reply) -> None:
        """Unblock a client and `finish` its command. The caller decides when its next commands run."""
        blocked = self._blocked.forget(session)
        self.finish(session, session.last_entry, [] if blocked is None else blocked.argv, reply)

    def serve_blocked(self) -> None:
        """Serve the clients that are blocked on `ready_keys`."""
        self.blocked_on_keys.serve(self.retry)
