"""The one record of the running script. A compiled node builds this file with the C types in `native/`."""

from __future__ import annotations

from shoal.node.scripting.shebang import ScriptFlag
from shoal.node.server.scripting.runnable import Runnable
from shoal.node.server.state.session import Session
from shoal.node.server.writes.propagation import EVERYWHERE

_MAY_CROSS_SLOTS = int(ScriptFlag.COMPATIBLE | ScriptFlag.ALLOW_CROSS_SLOT_KEYS)

BUSY_SCRIPT = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
BUSY_FUNCTION = "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."


class ScriptRun:
    """A script or function that runs for a client."""

    def __init__(
        self,
        script: Runnable,
        caller: Session,
        read_only: bool,
        started_ns: int,
        slot: int | None,
        spans_slots: bool,
    ) -> None:
        self.script = script
        self.caller = caller
        self.read_only = read_only
        self.started_ns = started_ns
        self.slot = slot
        """In cluster mode, the one slot that the script may access, once that is known."""
        self.spans_slots = spans_slots
        """Whether it is known to use several slots, and may."""
        self.is_ordinary = True
        """Whether compiled code may run its commands. It knows no debugger, replay or `targets`."""
        self.is_busy = False
        """Whether it has exceeded `busy-reply-threshold`."""
        self.wrote = self.killed = False
        self.is_abandoned = False
        """Whether a failover has killed it, instead of a client."""
        self.targets = EVERYWHERE
        """Set by `redis.set_repl`."""

    def begin(self, session: Session) -> None:
        """Give the session of the script's commands the database and the permissions of its caller."""
        caller = self.caller
        if not caller.in_exec:
            caller.time_us = None
        session.db, session.resp = caller.db, 2
        if (
            session._user is not caller._user  # the properties cost three times as much
            or session.restricted is not caller.restricted
            or session._is_replay is not caller._is_replay
        ):
            session.user, session.is_replay = caller.user, caller.is_replay

    def cross_slots(self) -> bool:
        """The script is about to use a second slot. Returns whether it may."""
        name = "fcall" if self.script.is_function else "eval"
        self.spans_slots = self.caller.may_cross_slots(name) or bool(self.script.flags & _MAY_CROSS_SLOTS)
        return self.spans_slots

    @property
    def busy_text(self) -> str:
        """The error that other clients get while it is busy."""
        return BUSY_FUNCTION if self.script.is_function else BUSY_SCRIPT
