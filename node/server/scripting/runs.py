"""The state of one run of a script."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.lazy_dataclasses import dataclass
from shoal.node.scripting.interpreter import Interpreter, Script
from shoal.node.server.state.session import Session

TO_AOF, TO_REPLICAS = 1, 2
"""The targets of `redis.set_repl`: redis.REPL_AOF and redis.REPL_REPLICA."""

EVERYWHERE = TO_AOF | TO_REPLICAS

BUSY_SCRIPT = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
BUSY_FUNCTION = "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."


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
        "key_count",
        "killed",
        "read_only",
        "script",
        "slot",
        "spans_slots",
        "started_ns",
        "targets",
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
        self.is_busy = False
        """Whether it has exceeded `busy-reply-threshold`."""
        self.wrote = self.killed = False
        self.is_abandoned = False
        """Whether a failover has killed it, instead of a client."""
        self.targets = EVERYWHERE
        self.slot: int | None = None
        """In cluster mode, the one slot that the script may access, once that is known."""
        self.spans_slots = False
        """Whether it is known to use several slots, and may."""

    @property
    def busy_text(self) -> str:
        """The error that other clients get while it is busy."""
        return BUSY_FUNCTION if self.script.is_function else BUSY_SCRIPT
