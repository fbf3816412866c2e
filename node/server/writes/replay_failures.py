"""Classifies the errors of commands from a primary or an AOF, so that no write is skipped.

How it arises: the writer was another server or version, or had other directives or plug-ins.
What goes wrong without the rule: the node serves and confirms a dataset that lacks a write.
The rule: a server propagates only the writes that took effect. So every error counts as a write that this
node cannot apply, unless it is known to be one that any server would get. Where Redis also propagates a
write that it has refused, as with BF.ADD, the handler gives no error on replay.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
from typing import NamedTuple

from shoal.node.commands.options import NO_SUCH_DATABASE
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.command_table import CommandTable

_CONFLICT_CODES = frozenset({"WRONGTYPE", "BUSYKEY", "BUSYGROUP", "NOGROUP", "INVALIDOBJ"})
"""These codes always mean a conflict. Other errors say so with `CommandError.is_conflict`."""
_DIRECT_LATER_WRITES = frozenset({"SELECT", "CLUSTER|SYNCSLOTS"})
_MAX_SHOWN_LENGTH = 200


class Cause(Enum):
    """Why a replayed command has failed."""

    HARMLESS = auto()
    """The command writes nothing, or it is a script that ends with an error of its own."""
    CONFLICT = auto()
    """The stored data rules the write out, as after `redis.set_repl` or a client's write to a replica."""
    UNSUPPORTED = auto()
    """Anything else, such as an unknown option, an unreadable payload or a limit of this node."""


class Failure(NamedTuple):
    """The error of one replayed command. Inside MULTI or a script, `command` is the inner one."""

    command: str
    error: CommandError
    cause: Cause

    def __str__(self) -> str:
        """Return one line for the log. Both parts may quote a user's bytes."""
        return f"{self.command[:_MAX_SHOWN_LENGTH]!r} failed with {str(self.error)[:_MAX_SHOWN_LENGTH]!r}"


def classify(table: CommandTable, error: CommandError, argv: Sequence[bytes]) -> Failure:
    """Describe an error that the outermost command `argv`, or a command inside it, has got."""
    entry = next((each for each in table.all_entries if each.spec.name == error.command), None)
    if entry is not None:
        return Failure(entry.spec.full_name, error, cause_of(entry, error))
    name = argv[0].lower().decode("utf-8", "replace")
    if not table.knows(list(argv)) and argv[0].lower() not in table.subcommands:
        error = CommandError("ERR unknown command")  # without the arguments, which may be private
    return Failure(name, error, cause_of(None, error))


def cause_of(entry: CommandEntry | None, error: CommandError) -> Cause:
    """Tell why a replayed command has failed. Without an entry, the command is taken for a write."""
    if error.is_from_script or (entry is not None and not _affects_data(entry)):
        return Cause.HARMLESS
    if error.is_conflict or error.code in _CONFLICT_CODES:
        return Cause.CONFLICT
    return Cause.UNSUPPORTED


def is_unsupported_in_script(entry: CommandEntry | None, error: CommandError) -> bool:
    """Whether a replayed script's call has failed for a reason that its writer may not have had.

    Only Redis before 7.0 propagates scripts, and it includes their faulty calls. Shoal has all options of
    that version's core commands. So those can differ only in a payload or in the number of databases.
    """
    if cause_of(entry, error) is not Cause.UNSUPPORTED:
        return False
    if entry is None or entry.spec.group == "module" or entry.spec.plug_in is not None:
        return True
    return entry.spec.name.startswith("RESTORE") or str(error) == NO_SUCH_DATABASE


def _affects_data(entry: CommandEntry) -> bool:
    """Whether the command writes, runs a script, or decides where later writes go."""
    return entry.is_write or bool(entry.script_at) or entry.spec.name in _DIRECT_LATER_WRITES
