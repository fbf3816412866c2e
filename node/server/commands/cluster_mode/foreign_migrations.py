"""Follows the atomic migrations of a Redis or Valkey primary, or those in its AOF.

How it arises: the stream has the keys of an import long before the shard owns their slots.
What goes wrong without the rule: a replica that takes over keeps half of an import. If the slots come later,
keys that were deleted meanwhile exist again.
The rule: each record becomes a `Handoff`, in which Shoal saves the stage of its own migrations. That hides
the keys, and a promoted replica deletes them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from shoal.cluster.slot_sets import bits_of, slots_of
from shoal.cluster.state.handoff_state import Handoff, Stage, format_handoffs
from shoal.node.persistence.migration_records import foreign_handoff, parse_redis_task
from shoal.node.resp.replies import CommandError
from shoal.node.server.server import Server


def begin_valkey_import(server: Server, name: str, slots: int) -> None:
    """Handle SYNCSLOTS ESTABLISH."""
    others = [each for each in _handoffs(server) if each.name != name]
    _adopt(server, [*others, foreign_handoff(name.encode(), Stage.ARRIVING, slots)])


def end_valkey_import(server: Server, args: Sequence[bytes]) -> None:
    """Handle SYNCSLOTS FINISH. After a failure, Valkey has deleted the keys first."""
    _adopt(server, [each for each in _handoffs(server) if each.name.encode() not in args])


def set_redis_task(server: Server, text: bytes) -> None:
    """Handle SYNCSLOTS CONF ASM-TASK. Redis runs one task at a time, and trims its keys afterwards."""
    try:
        task = parse_redis_task(text)
    except ValueError as problem:
        raise CommandError(f"ERR cannot read the record of a slot migration: {problem}") from None
    # A new record replaces that of any running import. Handoffs with keys left to delete stay.
    handoffs = {each.name: each for each in _handoffs(server) if each.stage is not Stage.ARRIVING}
    if task is not None:
        handoffs[task.name] = task
    _adopt(server, list(handoffs.values()))


def forget_trimmed(server: Server) -> None:
    """After TRIMSLOTS, drop the handoffs that have waited for it."""
    _adopt(server, _handoffs(server))


def _handoffs(server: Server) -> list[Handoff]:
    """The present handoffs: those in the journal or, before the node has joined, those from its files."""
    if server.slot_migrations is None:
        return server.replication.loaded_imports
    return list(server.slot_migrations.journal.handoffs.values())


def _adopt(server: Server, handoffs: Sequence[Handoff]) -> None:
    """Replace all handoffs.

    One whose migration has ended keeps only the slots that still have keys to delete. Redis may send no
    TRIMSLOTS for empty slots, so the handoff would never go.
    """
    kept = []
    for handoff in handoffs:
        slots = handoff.slots
        if handoff.stage in (Stage.DISCARDING, Stage.TRIMMING):
            slots = bits_of(filter(server.keyspace.databases[0].count_in_slot, slots_of(slots)))
        if slots:
            kept.append(replace(handoff, slots=slots))
    if server.slot_migrations is None:
        server.replication.loaded_imports = kept
    else:
        journal = server.slot_migrations.journal
        # Such a primary tells of one migration at a time, so the others may still be outdated.
        journal.copy(format_handoffs(kept).encode(), journal.view.doubted_handoffs)
