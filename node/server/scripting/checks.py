"""The checks before a script starts, and before each of its commands."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cluster.routing import Refusal, Request, Serve, route, spans_slots
from shoal.cluster.slots import key_slot
from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError
from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.clients.access import AccessControl
from shoal.node.server.scripting.runs import ScriptRun
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.leaving_keys import check_script_call
from shoal.node.server.state.session import Session

WRONG_ARITY = "ERR Wrong number of args calling Redis command from script"

_STALE, _DENYOOM = int(Flag.STALE), int(Flag.DENYOOM)
_COMPATIBLE, _NO_WRITES, _ALLOW_OOM, _ALLOW_STALE, _NO_CLUSTER, _ALLOW_CROSS_SLOT_KEYS = map(
    int,
    (
        ScriptFlag.COMPATIBLE,
        ScriptFlag.NO_WRITES,
        ScriptFlag.ALLOW_OOM,
        ScriptFlag.ALLOW_STALE,
        ScriptFlag.NO_CLUSTER,
        ScriptFlag.ALLOW_CROSS_SLOT_KEYS,
    ),
)
"""Ints are faster to test than enum members."""


class ScriptChecks:
    def __init__(self, context: ServerContext, session: Session, acl: AccessControl) -> None:
        self._context, self._session, self._acl = context, session, acl
        self.may_run_any_command = False
        """Set by DEBUG SET-DISABLE-DENY-SCRIPTS, for tests."""

    def check_start(self, run: ScriptRun) -> None:
        """Raise CommandError if the script may not start. Otherwise note in `run` what limits it."""
        _check_may_run(self._context, run)
        run.was_out_of_memory = self._context.gates.is_out_of_memory

    def check_call(self, run: ScriptRun, entry: CommandEntry, argv: Sequence[bytes]) -> None:
        """Raise CommandError if the script may not run this command. The order of the checks is Redis's."""
        flags = entry.flag_bits
        if not entry.min_args <= len(argv) <= entry.max_args:
            raise CommandError(WRONG_ARITY)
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
            and not (_allows_out_of_memory(run.script.flags) or run.wrote or is_replayed)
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
        database = self._session.db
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
        may_cross = run.script.flags & (_COMPATIBLE | _ALLOW_CROSS_SLOT_KEYS)
        if not (is_declared or run.caller.may_cross_slots(name) or may_cross):
            raise CommandError("ERR Script attempted to access keys that do not hash to the same slot")
        run.spans_slots = True


def _allows_out_of_memory(flags: int) -> bool:
    return not flags & _COMPATIBLE and bool(flags & _ALLOW_OOM)


def effective_flags(flags: Flag, declared: int) -> Flag:
    """Adjust a command's flags by those that its script declares."""
    if declared & _COMPATIBLE:
        return flags
    flags &= ~(Flag.STALE | Flag.DENYOOM | Flag.WRITE | Flag.MAY_REPLICATE)
    if not declared & (_ALLOW_OOM | _NO_WRITES):
        flags |= Flag.DENYOOM
    if not declared & _NO_WRITES:
        flags |= Flag.WRITE
    if declared & _ALLOW_STALE:
        flags |= Flag.STALE
    return flags


def _check_may_run(context: ServerContext, run: ScriptRun) -> None:
    """Raise CommandError if the script may not start in the server's current state."""
    flags = run.script.flags
    if flags & _COMPATIBLE:
        if context.gates.is_stale_replica:
            raise CommandError(
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
            )
        return
    if flags & _NO_CLUSTER and context.cluster is not None:
        raise CommandError("ERR Can not run script on cluster, 'no-cluster' flag is set.")
    if context.gates.is_stale_replica and not flags & _ALLOW_STALE:
        raise CommandError(
            "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no'"
            " and 'allow-stale' flag is not set on the script."
        )
    if flags & _NO_WRITES:
        run.read_only = True
        return
    if not run.caller.is_primary_link:
        _check_may_write(context)
    if run.read_only:
        raise CommandError("ERR Can not execute a script with write flag using *_ro command.")
    if context.gates.is_out_of_memory and not flags & _ALLOW_OOM:
        raise CommandError(
            "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
        )


def _check_may_write(context: ServerContext) -> None:
    if not context.gates.is_primary:
        if context.config.replica_read_only:
            raise CommandError("READONLY Can not run script with write flag on readonly replica")
    elif context.gates.cannot_save:
        raise CommandError(
            "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk."
            " Writable scripts are blocked. Use 'no-writes' flag for read only scripts."
        )
    else:
        context.gates.check_writable()
