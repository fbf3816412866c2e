"""Runs the timers of plug-ins.

The problem: a timer runs on every node, at any time. A direct write would change a replica, a slot that is
being handed over, or a primary that is paused for a failover. That write would be lost.

The rule: a timer writes with commands, which pass the same checks as a client's. Where a client would have to
wait, the timer gets TRYAGAIN. A direct write stops the node, because the replicas would never learn of it.
"""

from __future__ import annotations

from collections.abc import Callable
from traceback import format_exc

from shoal.cluster.effects import Level
from shoal.node.commands.lazy_functions import LazyFunction
from shoal.node.dataset.database import Database
from shoal.node.dataset.observers import ObserverError
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.server.clients.blocked_clients import BlockedClients
from shoal.node.server.config.extensions import TIMERS, Timer
from shoal.node.server.jobs.schedule import NEVER, NOW
from shoal.node.server.runner import CommandRunner
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session
from shoal.node.server.state.statistics import SAMPLE_INTERVAL_MS

MUST_WAIT = "TRYAGAIN The command would have to wait, and a timer cannot"


class Timers:
    """Calls the timers that are due. `next_ms` is when the next one is."""

    def __init__(
        self,
        context: ServerContext,
        session: Session,
        table: CommandTable,
        admits: Callable[[Session, CommandEntry, Arguments], bool],
        runner: CommandRunner,
        blocked: BlockedClients,
    ) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self._session = session
        self._table = table
        self._admits = admits
        self._runner = runner
        self._blocked = blocked
        self._due_ms = dict.fromkeys(TIMERS, 0)
        self._awaited_types = {name.encode() for timer in TIMERS for name in timer.for_types}
        self._all_await_types = all(timer.for_types for timer in TIMERS)
        self.next_ms = 0 if TIMERS else NEVER
        self.latest_ms = NEVER
        """A timer that rests, or whose period is a tick or longer, wakes no idle node."""
        self.needs_ticks = False
        """Whether any timer is awake."""
        self._changes = 0
        """What `Keyspace.changes` is unless the running timer has written directly."""

    def run(self) -> None:
        """Call the timers that are due, and work out when the next one is."""
        steady_ms = self._keyspace.steady_ms
        self.latest_ms = NEVER
        self.needs_ticks = False
        if self._are_all_resting():
            self._skip_due(steady_ms)
        else:
            self._call_due(steady_ms)
        self.next_ms = min(self._due_ms.values())

    def _are_all_resting(self) -> bool:
        """Whether every timer waits for a type, and the node has no data that could wake one.

        A timer with `for_types` rests until there is a value of such a type, or a plug-in's data outside of
        keys: `module_data` for the node, `own_data` for single databases.
        """
        keyspace = self._keyspace
        if not self._all_await_types or keyspace.module_data or keyspace.own_data:
            return False
        return self._awaited_types.isdisjoint(keyspace.value_types)

    def _skip_due(self, steady_ms: int) -> None:
        """Put off each timer that is due by one period, without calling it."""
        for timer, due_ms in self._due_ms.items():
            if steady_ms >= due_ms:
                self._due_ms[timer] = steady_ms + timer.every_ms

    def _call_due(self, steady_ms: int) -> None:
        """Call the timers that are due and awake. One that has more work is due again in the next turn."""
        for timer, due_ms in self._due_ms.items():
            is_awake = self._is_awake(timer)
            if steady_ms >= due_ms:
                self._due_ms[timer] = NOW if is_awake and self._call(timer) else steady_ms + timer.every_ms
            # `SAMPLE_INTERVAL_MS` is the period of the node's ticks, which suffice for a slower timer.
            if is_awake and (self._due_ms[timer] == NOW or timer.every_ms < SAMPLE_INTERVAL_MS):
                self.latest_ms = min(self.latest_ms, self._due_ms[timer])
            self.needs_ticks |= is_awake

    def execute_in(self, database: Database, *args: bytes) -> Reply:
        """Run a command of the server's own as a timer would, through the gates.

        Raises CommandError for an error.
        """
        self._session.db = database
        self._changes = self._keyspace.changes
        try:
            return self._execute(*args)
        finally:
            self._leave_database()

    def _leave_database(self) -> None:
        """Select database 0 again in the timers' session.

        The merge of a timer's query runs later in this session. It needs the data of database 0.
        """
        self._session.db = self._keyspace.databases[0]

    def _is_awake(self, timer: Timer) -> bool:
        """Whether a timer can have work.

        One that names types is awake once the node has data of one of them. Any other is once its code is
        imported.
        """
        if not timer.for_types:
            return not isinstance(timer.function, LazyFunction) or timer.function.is_imported
        keyspace = self._keyspace
        for name in timer.for_types:
            if name.encode() in keyspace.value_types:
                return True
        has_data = bool(keyspace.module_data or keyspace.own_data)
        return has_data and any(data.type_name in timer.for_types for data in keyspace.all_module_data())

    def _call(self, timer: Timer) -> bool:
        """Call one timer, and return whether it has more work. An exception is logged, or stops the node."""
        self._changes = self._keyspace.changes
        has_more = False
        try:
            has_more = timer.function(self._session, self._execute) is True
        except (MemoryError, ObserverError) as error:
            self._context.stop("a plug-in's timer", error)
        except Exception:
            self._context.log(Level.WARNING, f"A plug-in's timer has failed\n{format_exc()}")
        self._leave_database()
        self._end_reading()
        return has_more

    def _end_reading(self) -> None:
        """Stop the node if the timer has changed a key without a command. Propagate expired keys."""
        if self._keyspace.changes != self._changes:
            self._context.stop("a plug-in's timer", RuntimeError("it has changed a key without a command"))
        self._runner.propagation.propagate_each()  # the expired keys that it came across

    def _execute(self, *args: bytes) -> Reply:
        """Run a timer's command and return its reply.

        Raises CommandError for an error, or if it would have to wait.
        """
        session = self._session
        argv = list(args)
        self._end_reading()
        entry = self._table.find(argv)
        if not entry.runs_in_scripts:
            raise CommandError(f"ERR '{entry.spec.full_name}' is not allowed in a timer")
        try:
            if not self._admits(session, entry, argv):
                self._blocked.forget(session)
                raise CommandError(MUST_WAIT)
            reply = self._runner.run(session, entry, argv)
            self._runner.finish(session, entry, argv, reply)
        finally:
            self._changes = self._keyspace.changes
        if isinstance(reply, CommandError):
            raise reply
        return reply
