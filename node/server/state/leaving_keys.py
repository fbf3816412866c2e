"""Decides which requests wait while keys are leaving: in flight with MIGRATE, or in a slot's handoff.

The slots of an atomic migration's handoff are `gates.paused_slots`.

How it arises: the node keeps serving after it has sent a key, and deletes the key once it has arrived.
Why it matters: a write in between is acknowledged, and then deleted with the key.
The rule: a request waits if it *may* write a leaving key. `keys_to_write` says which keys those are, and for
some requests the answer is "any". A write that gets through all the same stops the node (`write_guard.py`).
Why it ends: MIGRATE has a timeout, and no new one starts while a request for any key waits. A handoff takes
milliseconds unless a node fails. After `cluster-node-timeout`, commands get TRYAGAIN instead of waiting.

In a handoff reads wait too, because the target may already have accepted writes. A whole database leaves with
its home slot. What stays in it waits for no other handoff.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.cluster.slots import key_slot
from shoal.node.commands.call import KeyWait
from shoal.node.resp.parser import Arguments
from shoal.node.resp.replies import CommandError
from shoal.node.server.state.client_state import Blocked, BlockReason
from shoal.node.server.state.command_entry import CommandEntry
from shoal.node.server.state.gates import Gates
from shoal.node.server.state.session import Session
from shoal.node.server.state.transaction import keys_of

TRY_AGAIN = "TRYAGAIN Slot is being handed off to another node"
IN_FLIGHT = "TRYAGAIN Keys are being moved by MIGRATE"

ANY_KEY = None

Commands = Sequence[tuple[CommandEntry, Sequence[bytes]]]
"""One command, or EXEC and those that it runs."""


def keys_to_write(commands: Commands) -> list[bytes] | None:
    """The keys that these commands may write, in whatever database, or ANY_KEY.

    Even a read-only script counts as writing any key. It may be suspended, and a MIGRATE that ended meanwhile
    would delete a key between two of its reads.
    """
    keys: list[bytes] = []
    for entry, argv in commands:
        if entry.writes_any_key or entry.script_at:
            return ANY_KEY
        if entry.is_write:
            keys += [argv[position] for position in entry.spec.key_positions(argv)]
    return keys


def wait_of(gates: Gates, session: Session, entry: CommandEntry, argv: Arguments) -> Blocked | None:
    """Return the wait of a request that cannot run yet. Raises CommandError if a handoff is overdue."""
    commands = [(entry, argv)]
    if entry.spec.name == "EXEC" and session.transaction is not None:
        commands += session.transaction.queued
    if gates.paused_slots and _waits_for_handoff(gates, session, commands):
        return Blocked(BlockReason.MIGRATE, gates.handoff_deadline_ms, argv)
    if not gates.migrating_keys:
        return None
    if _waits_for_migrate(gates, commands) or (entry.spec.name == "MIGRATE" and gates.holds_migrate):
        return Blocked(BlockReason.MIGRATE, None, argv)
    return None


def holds_blocked(
    gates: Gates, home_slot: int | None, entry: CommandEntry, argv: Arguments, wait: KeyWait
) -> bool:
    """Whether a client that is blocked on keys must not be served yet."""
    commands = [(entry, argv)]
    keys = wait.keys if wait.destination is None else (*wait.keys, wait.destination)
    if gates.paused_slots and _is_affected(gates, home_slot, commands, keys):
        return True
    return bool(gates.migrating_keys) and _waits_for_migrate(gates, commands)


def check_script_call(
    gates: Gates, home_slot: int | None, entry: CommandEntry, keys: Sequence[bytes]
) -> None:
    """Raise CommandError if a running script may reach a paused slot."""
    if _is_affected(gates, home_slot, [(entry, ())], keys):
        raise CommandError(TRY_AGAIN)


def check_none_leaving(gates: Gates, keys: Iterable[bytes] | None = ANY_KEY) -> None:
    """Raise CommandError if one of these keys is leaving. For a command that learns its keys as it runs."""
    if gates.migrating_keys and (keys is ANY_KEY or not gates.migrating_keys.isdisjoint(keys)):
        raise CommandError(IN_FLIGHT)
    if gates.paused_slots and (keys is ANY_KEY or _is_any_paused(gates, keys)):
        raise CommandError(TRY_AGAIN)


def _waits_for_migrate(gates: Gates, commands: Commands) -> bool:
    """Whether the commands may write a key in flight. If they may write any, new MIGRATEs are held too."""
    keys = keys_to_write(commands)
    if keys is ANY_KEY:
        gates.holds_migrate = True
        return True
    return not gates.migrating_keys.isdisjoint(keys)


def _waits_for_handoff(
    gates: Gates, session: Session, commands: list[tuple[CommandEntry, Arguments]]
) -> bool:
    """Whether a request must wait for a slot handoff. Raises TRYAGAIN instead once that is overdue.

    A script may read any key, so it waits for any handoff. Once the handoff is overdue it runs, and each of
    its calls is checked.
    """
    home_slot = session.home_slot
    checked_now = [(entry, argv) for entry, argv in commands if not entry.script_at or home_slot is not None]
    is_affected = _is_affected(gates, home_slot, checked_now, keys_of(session.transaction, *commands[0]))
    if session.steady_ms < gates.handoff_deadline_ms:
        return is_affected or len(checked_now) < len(commands)
    if is_affected:
        raise CommandError(TRY_AGAIN)
    return False


def _is_affected(gates: Gates, home_slot: int | None, commands: Commands, named: Iterable[bytes]) -> bool:
    """Whether commands with the `named` keys may reach a slot that is paused for a handoff.

    In a database with a home slot, that slot counts instead of the slots of the keys.
    """
    if home_slot is None:
        return any(entry.writes_any_key for entry, _ in commands) or _is_any_paused(gates, named)
    is_paused = bool(gates.paused_slots >> home_slot & 1)
    return any(is_paused if entry.uses_database else entry.writes_any_key for entry, _ in commands)


def _is_any_paused(gates: Gates, keys: Iterable[bytes]) -> bool:
    return any(gates.paused_slots >> key_slot(key) & 1 for key in keys)
