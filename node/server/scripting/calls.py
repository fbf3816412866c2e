"""`redis.call` and `redis.pcall`: checks and runs the commands of scripts."""

from __future__ import annotations

from binascii import crc_hqx
from collections.abc import Sequence
from typing import Protocol

from shoal.cluster.routing import Refusal, Request, Serve, route, spans_slots
from shoal.cluster.slots import BRACE, key_slot
from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.scripting.interpreter import Bridge
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.clients.tracking import Tracking
from shoal.node.server.runner import CommandRunner
from shoal.node.server.scripting.debugger import ScriptDebugger
from shoal.node.server.scripting.runs import EVERYWHERE, TO_AOF, TO_REPLICAS, ScriptRun
from shoal.node.server.state.command_entry import ANY_SLOT, SERVED, UNKNOWN, CommandEntry
from shoal.node.server.state.command_table import CommandTable
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.leaving_keys import check_script_call
from shoal.node.server.state.session import Session

_STALE, _DENYOOM = int(Flag.STALE), int(Flag.DENYOOM)
_WRONG_ARITY = "ERR Wrong number of args calling Redis command from script"


class CompiledScripts(Bridge, Protocol):
    """Runs scripts without a `ScriptRun` until they need Python. See `native/scripts.pyx`."""

    @property
    def started_ns(self) -> int | None:
        """When its script started, or None if it runs none."""

    def hand_over(self) -> None:
        """If it runs a script, make that `ScriptCalls.running`. Raises `Bridge.error`."""


class ScriptCalls:
    """Runs the commands of one server's scripts, in a session of their own."""

    def __init__(
        self,
        context: ServerContext,
        session: Session,
        table: CommandTable,
        runner: CommandRunner,
        acl: AccessControl,
        tracking: Tracking,
    ) -> None:
        self._context = context
        self.session = session
        self._table = table
        self._runner = runner
        self._acl = acl
        self._tracking = tracking
        self._keyspace, self._served = context.keyspace, context.gates.served
        self._entries, self._clock_ns = table.entries, context.clock_ns
        self.running: ScriptRun | None = None
        self.compiled: CompiledScripts | None = None
        self.debugger: ScriptDebugger | None = None
        """The debugger of the running script, if it has one."""
        self.may_run_any_command = False
        """Set by DEBUG SET-DISABLE-DENY-SCRIPTS, for tests."""

    def take_over(self) -> ScriptRun | None:
        """Return the running script. If compiled code has run it so far, Python does from now on."""
        if self.compiled is not None:
            self.compiled.hand_over()
        return self.running

    def call(self, argv: tuple[bytes, ...]) -> Reply:
        """Run a command for the running script. Errors are returned, not raised.

        As in `Dispatcher`, a command skips the checks if none of them can apply.
        """
        session, run = self.session, self.running or self.take_over()
        if run is None:
            return CommandError("ERR redis.call/pcall can only be called inside a script invocation")
        entry, count = self._entries.get(argv[0], UNKNOWN), len(argv)
        if (
            not run.is_plain
            or not entry.min_args <= count <= entry.max_args
            or not entry.runs_in_scripts
            or (self._served is not None and not _is_served(self._served, run, entry, argv))
        ):
            return self._call_checked(run, list(argv))
        if entry.changes_data:
            run.wrote = True
        handler, clock_ns = entry.handler, self._clock_ns
        changes, began_ns = self._keyspace.changes, clock_ns()
        reply: Reply
        try:
            if count == 2:
                reply = handler(session, argv[1])
            elif count == 3:
                reply = handler(session, argv[1], argv[2])
            else:
                reply = handler(session, *argv[1:])
        except Exception as error:
            reply = self._runner.failed(entry, error)
        try:
            self._runner.after_call(session, entry, argv, changes, began_ns)
        except Exception as error:  # the script could catch it, and go on without the write's record
            self._runner.stop(entry, error)
        return reply

    def may_run(self, argv: Sequence[bytes]) -> bool | bytes:
        entry, run = self._table.look_up(argv), self.running or self.take_over()
        if entry is None:
            return b"Invalid command passed to redis.acl_check_cmd()"
        if not entry.min_args <= len(argv) <= entry.max_args:
            return b"Wrong number of args for redis.acl_check_cmd()"
        if run is None or not run.caller.restricted:
            return True
        return self._acl.denial(run.caller.user, entry.spec, argv) is None

    def _call_checked(self, run: ScriptRun, argv: list[bytes]) -> Reply:
        """The slow path of `call`."""
        entry, debugger = self._table.look_up(argv), self.debugger
        if debugger is not None:
            debugger.command_called(argv)
        try:
            if entry is None:
                raise CommandError(self._unknown_command(argv))
            self._check(run, entry, argv)
        except CommandError as error:
            self._context.statistics.count_error(error)
            if entry is not None:
                entry.rejected_calls += 1
            if debugger is not None:
                debugger.command_refused(error.text)
            return error
        before, timer = len(self._runner.propagation.operations), self._runner.timer
        began_ns = timer.started_ns
        try:
            reply = self._runner.run(self.session, entry, argv)
        except Exception as error:  # as in `call`
            self._runner.stop(entry, error)
        timer.started_ns = began_ns  # a script's time includes that of its commands
        if run.caller.tracker is not None:
            self._tracking.command_ran(run.caller.tracker, entry, argv)
        if run.targets != EVERYWHERE:
            self._restrict_propagation(run, before)
        if debugger is not None:
            debugger.command_answered(reply)
        return reply

    def _restrict_propagation(self, run: ScriptRun, before: int) -> None:
        """Apply `redis.set_repl` to the changes recorded from index `before` on."""
        propagation = self._runner.propagation
        changes = [argv for _, argv in propagation.operations[before:]]
        if not run.targets:
            del propagation.operations[before:]
        elif run.targets == TO_REPLICAS:
            propagation.only_for_replicas += changes
        elif run.targets == TO_AOF:
            propagation.only_for_aof += changes

    def _unknown_command(self, argv: Sequence[bytes]) -> str:
        if len(argv) == 1 and argv[0].lower() in self._table.subcommands:
            return _WRONG_ARITY
        return "ERR Unknown Redis command called from script"

    def _check(self, run: ScriptRun, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Raise CommandError if the script may not run this command. The order of the checks is Redis's."""
        flags = entry.flag_bits
        if not entry.min_args <= len(argv) <= entry.max_args:
            raise CommandError(_WRONG_ARITY)
        if not entry.runs_in_scripts and not self.may_run_any_command:
            raise CommandError("ERR This Redis command is not allowed from script")
        if self._context.gates.is_stale_replica and not flags & _STALE:
            raise CommandError("ERR Can not execute the command on a stale replica")
        if run.caller.restricted:
            self._acl.check_in_script(run.caller, entry.spec, argv)
        if run.read_only and entry.is_write:
            raise CommandError("ERR Write commands are not allowed from read-only scripts.")
        is_replayed = run.caller.is_primary_link
        if entry.changes_data and not run.wrote and not is_replayed:
            self._context.gates.check_writable()
        if (
            flags & _DENYOOM
            and run.was_out_of_memory
            and not (run.allows_out_of_memory or run.wrote or is_replayed)
        ):
            raise CommandError("OOM command not allowed when used memory > 'maxmemory'.")
        if entry.changes_data:
            run.wrote = True
        if self._context.cluster is not None and not is_replayed:
            self._check_slots(run, entry, argv)

    def _check_slots(self, run: ScriptRun, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Undeclared keys must be served here too, and be in the script's slot unless it may cross slots."""
        cluster = self._context.cluster
        assert cluster is not None
        keys = [argv[position] for position in entry.spec.key_positions(argv)]
        if self._context.gates.paused_slots:
            check_script_call(self._context.gates, entry, keys)
        if not keys:
            return
        request = Request(
            keys,
            is_write=entry.changes_data,
            asking=run.caller.asking or bool(entry.spec.flags & Flag.ASKING),
            readonly=run.caller.readonly or self._context.gates.serves_any_slot,
            may_span_slots=self._context.gates.serves_any_slot,
        )
        database = self.session.db
        decision = route(request, cluster.view, cluster.settings, lambda key: database.peek(key) is not None)
        if decision is Refusal.DOWN_FOR_WRITES:
            raise CommandError(
                "ERR Script attempted to execute a write command while the cluster is down and readonly"
            )
        if decision is Refusal.DOWN:
            raise CommandError("ERR Script attempted to execute a command while the cluster is down")
        if not isinstance(decision, Serve):
            raise CommandError("ERR Script attempted to access a non local key in a cluster node")
        slot = key_slot(keys[0])
        if run.slot is None:
            run.slot = slot
        if not run.spans_slots and (run.slot != slot or spans_slots(keys)):
            self._cross_slots(run)

    def _cross_slots(self, run: ScriptRun) -> None:
        """The dispatcher has already counted a script whose declared keys are in several slots."""
        name = "fcall" if run.script.is_function else "eval"
        is_declared = self._context.gates.serves_any_slot and spans_slots(run.arguments[: run.key_count])
        if not (is_declared or run.caller.may_cross_slots(name) or run.may_cross_slots):
            raise CommandError("ERR Script attempted to access keys that do not hash to the same slot")
        run.spans_slots = True


def _is_served(served: bytearray, run: ScriptRun, entry: CommandEntry, argv: Sequence[bytes]) -> bool:
    """Whether a command's keys are in one slot that this node serves and the script may access."""
    position = entry.key_position
    if not position:
        return True
    is_tagged = position < 0 or BRACE in argv[position]
    slot = entry.slot(argv) if is_tagged else crc_hqx(argv[position], 0) & 16383
    if slot == ANY_SLOT or served[slot] != SERVED:
        return slot == ANY_SLOT
    if run.slot is None:
        run.slot = slot
    return run.slot == slot or run.spans_slots
