"""Decides which commands wait while slots are handed off.

Reads wait too, because the target may already have accepted writes. A handoff takes milliseconds unless a
node fails. After `cluster-node-timeout`, commands get TRYAGAIN instead of waiting, but the slots stay paused.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cluster.slots import key_slot
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.gates import Gates
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of

TRY_AGAIN = "TRYAGAIN Slot is being handed off to another node"


def must_wait(gates: Gates, session: Session, entry: CommandEntry, argv: Arguments) -> bool:
    """Whether a command has to wait for the handoff. Raises CommandError if that is overdue."""
    entries = [entry]
    if entry.spec.name == "EXEC" and session.transaction is not None:
        entries += [queued for queued, _ in session.transaction.queued]
    keys = keys_of(session.transaction, entry, argv)
    is_affected = any(_is_affected(gates, each, keys) for each in entries)
    if session.steady_ms < gates.handoff_deadline_ms:
        return is_affected or any(each.script_at for each in entries)  # a script may use undeclared keys
    if is_affected:
        raise CommandError(TRY_AGAIN)
    return False


def check_script_call(gates: Gates, entry: CommandEntry, keys: Sequence[bytes]) -> None:
    """Raise CommandError if a running script reaches a paused slot."""
    if _is_affected(gates, entry, keys):
        raise CommandError(TRY_AGAIN)


def _is_affected(gates: Gates, entry: CommandEntry, keys: Sequence[bytes]) -> bool:
    """A write without keys, such as FLUSHALL, may change any slot."""
    if entry.changes_data and not entry.names_keys:
        return True
    return bool(keys and gates.paused_slots >> key_slot(keys[0]) & 1)
