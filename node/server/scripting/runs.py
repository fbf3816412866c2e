"""One run of a script: its state, and the checks before it starts."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.lazy_dataclasses import dataclass
from shoal.node.commands.spec import Flag
from shoal.node.resp.replies import CommandError
from shoal.node.scripting.interpreter import Interpreter, Script
from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.session import Session

TO_AOF, TO_REPLICAS = 1, 2
"""The targets of `redis.set_repl`: redis.REPL_AOF and redis.REPL_REPLICA."""

EVERYWHERE = TO_AOF | TO_REPLICAS

BUSY_SCRIPT = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
BUSY_FUNCTION = "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."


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


@dataclass(frozen=True, slots=True)
class Runnable:
    """A cached script or a library function."""

    name: bytes
    flags: int
    """A combination of `ScriptFlag` bits."""
    compiled: Script
    interpreter: Interpreter
    is_function: bool
    is_bounded: bool
    """Whether it is known to end quickly, so that it never needs to be suspended."""


class ScriptRun:
    """A script or function that runs for a client."""

    __slots__ = (
        "arguments",
        "caller",
        "is_abandoned",
        "is_busy",
        "is_plain",
        "key_count",
        "killed",
        "read_only",
        "script",
        "slot",
        "spans_slots",
        "started_ns",
        "targets",
        "was_out_of_memory",
        "wrote",
    )

    def __init__(
        self,
        script: Runnable,
        caller: Session,
        key_count: int,
        arguments: Sequence[bytes],
        read_only: bool,
        started_ns: int,
    ) -> None:
        self.script = script
        self.caller = caller
        self.key_count = key_count
        self.arguments = arguments
        """KEYS followed by ARGV."""
        self.read_only = read_only
        if not caller.in_exec:
            caller.time_us = None
        self.started_ns = started_ns
        self.is_plain = False
        """Whether its commands may skip the checks."""
        self.is_busy = False
        """Whether it has exceeded `busy-reply-threshold`."""
        self.wrote = self.killed = self.was_out_of_memory = False
        self.is_abandoned = False
        """Whether a failover has killed it, instead of a client."""
        self.targets = EVERYWHERE
        self.slot: int | None = None
        """In cluster mode, the one slot that the script may access, once that is known."""
        self.spans_slots = False
        """Whether it is known to use several slots, and may."""

    @property
    def allows_out_of_memory(self) -> bool:
        flags = self.script.flags
        return not flags & _COMPATIBLE and bool(flags & _ALLOW_OOM)

    @property
    def may_cross_slots(self) -> bool:
        return bool(self.script.flags & (_COMPATIBLE | _ALLOW_CROSS_SLOT_KEYS))

    @property
    def busy_text(self) -> str:
        """The error that other clients get while it is busy."""
        return BUSY_FUNCTION if self.script.is_function else BUSY_SCRIPT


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


def check_may_run(context: ServerContext, run: ScriptRun) -> None:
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
