"""Tells from a command's reply whether it has handed out a queued message, or acknowledged one.

A POP leaves the message only in the reply. After a CLAIM, the server still has it, in another list or as a
pending entry. An ACKNOWLEDGMENT removes it for good.

The state of the keys before the command cannot tell: a blocking pop usually finds its list empty.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError, Reply
from shoal.node.resp.writer import encode
from shoal.node.server.faults.state import Command
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of
from shoal.node.server.writes.pop_log import POPS as LIST_POPS

POP = "pop"
CLAIM = "claim"
ACKNOWLEDGMENT = "acknowledgment"

_POPS = LIST_POPS | {"SPOP", "ZPOPMIN", "ZPOPMAX", "ZMPOP", "BZPOPMIN", "BZPOPMAX", "BZMPOP"}
_CLAIMS = frozenset({"LMOVE", "BLMOVE", "RPOPLPUSH", "BRPOPLPUSH", "XREADGROUP", "XCLAIM", "XAUTOCLAIM"})
_REMOVALS = frozenset({"XACK", "XACKDEL", "XDEL", "LREM", "SREM", "ZREM", "HDEL"})
_INSERTIONS = frozenset({"LPUSH", "RPUSH", "SADD", "ZADD", "HSET", "XADD"})
_NOTHING = re.compile(rb"[$*]-1\r|[*:]0\r|\*3\r\n\$\d+\r\n\d+-\d+\r\n\*0\r")
"""How a reply without a message starts in RESP2: a null, an empty array, 0, or the cursor of XAUTOCLAIM."""
_STRING = re.compile(rb"^\$\d", re.MULTILINE)


def delivery_of(command: Command, called: Sequence[str], reply: Reply, *, returns_pops: bool) -> str:
    """Return POP, CLAIM or ACKNOWLEDGMENT for a command that has finished, or else an empty string.

    `called` has the names of the writes that it has run as a script. `returns_pops` is the directive
    `at-least-once-pops`, which applies to a list's pop outside transactions.
    """
    if called:
        return _of_script(called, reply)
    if command.queued and isinstance(reply, list):
        replies = zip(command.queued, reply, strict=False)
        found = {_of_command(entry.spec.name, argv, each) for (entry, argv), each in replies}
        return next((each for each in (POP, CLAIM, ACKNOWLEDGMENT) if each in found), "")
    if command.is_queued or (returns_pops and command.name in LIST_POPS):
        return ""
    return _of_command(command.name, command.argv, reply)


def presumed_delivery(command: Command) -> str:
    """Judge a command that a proxy forwards, and whose reply it does not parse. It proves no loss."""
    return CLAIM if command.session.is_on_plain_port and command.runs_any(*_CLAIMS) else ""


def may_change_data(session: Session, entry: CommandEntry, argv: Arguments) -> bool:
    """Whether a script's next command is a write, and has a key to work on if it removes something."""
    if entry.spec.name in _POPS or entry.spec.name in _REMOVALS:
        return any(session.db.stored(key) is not None for key in keys_of(None, entry, argv))
    return entry.is_write


def _of_command(name: str, argv: Arguments, reply: Reply) -> str:
    """Return the delivery of one command, or an empty string if its reply shows no message."""
    if not (name in _POPS or name in _CLAIMS or name in _REMOVALS) or not _has_data(reply):
        return ""
    if name == "XREADGROUP":
        if b">" not in argv:  # it has only listed the pending entries
            return ""
        return POP if b"NOACK" in map(bytes.upper, argv) else CLAIM
    if name in _POPS:
        return POP
    return CLAIM if name in _CLAIMS else ACKNOWLEDGMENT


def _of_script(called: Sequence[str], reply: Reply) -> str:
    """Judge a script by its writes.

    It claims a message if it moves one to another key, and returns something. It pops one if its only writes
    are pops, and it returns a string: a number may only count what it has trimmed.
    """
    if _POPS.issuperset(called):
        return POP if _has_data(reply) and _STRING.search(encode(reply, 2)) else ""
    has_removed = False
    has_moved = False
    for name in called:
        has_moved |= name in _CLAIMS or (has_removed and name in _INSERTIONS)
        has_removed |= name in _POPS or name in _REMOVALS
    if has_moved and _has_data(reply):
        return CLAIM
    return "" if _REMOVALS.isdisjoint(called) else ACKNOWLEDGMENT


def _has_data(reply: Reply) -> bool:
    """Whether a reply is neither an error nor one of the empty replies in `_NOTHING`."""
    return not isinstance(reply, CommandError) and not _NOTHING.match(encode(reply, 2))
