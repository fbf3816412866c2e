"""The form of a row in `gate_table.py`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from shoal.node.resp.parser import Arguments
    from shoal.node.server.gate_checks import GateChecks
    from shoal.node.server.scripting.checks import ScriptChecks
    from shoal.node.server.scripting.script_run import ScriptRun
    from shoal.node.server.state.command_entry import CommandEntry
    from shoal.node.server.state.gates import Gates
    from shoal.node.server.state.session import ClientConditions, Session

SAME = "the gate's refusal"


class InScript(NamedTuple):
    """What a closed gate does to a script, once EVAL or FCALL has passed it."""

    call: str | Callable[[ScriptChecks, ScriptRun, CommandEntry, Sequence[bytes]], None] | None = None
    """The error or the rule for one of its commands."""
    start: str | None = None
    """The error before it starts, if the gate closes the flags that it declares."""
    only_if: Callable[[ScriptRun], object] = lambda run: True
    rank: int = 99
    """Redis checks scripts in another order: the lowest rank first."""


class Gate(NamedTuple):
    """A gate is closed for a command while `closes`, `when` and `client` all hold."""

    name: str
    closes: Callable[[CommandEntry], object]
    """For EVAL and FCALL, `flag_bits` follow the script's declaration."""
    refusal: str | Callable[[GateChecks, Session, CommandEntry, Arguments, int], bool | None] | None
    """An error, which may cite `{gates.x}`. Or a rule, which may raise one or return True to hold a command.

    With None, a client's command only has to run in Python.
    """
    when: Callable[[Gates], object] | None = None
    client: Callable[[ClientConditions], object] | None = None
    script: InScript | None = InScript(SAME)
    """None if the commands of a running script pass."""
    closes_exec: bool = True
    """Whether it also closes an EXEC that would run such a command."""
    is_compiled: bool = False
    """Whether compiled code has its own copy of the rule, and so does not ask Python."""
