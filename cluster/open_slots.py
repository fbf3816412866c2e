"""Slots on their way from one shard to another: who knows of them, and where their keys are.

While a slot is open, some of its keys are at the source (MIGRATING) and some at the target (IMPORTING), and a
client finds each key by these two marks alone. Whoever loses a mark loses the keys behind it, so:

- A shard's marks are part of its data. The primary puts every change of them into the replication stream, in
  order with the writes, and a full synchronisation brings them along. A replica that is promoted therefore
  knows of a mark whenever it knows of a key that was moved.
- A mark names a shard, not a process: when the node at the other end is failed over, the mark follows.
- No key is deleted because its slot went to another node. The slot is marked as importing from its owner
  instead, as a node does that finds such keys at its start: `check` tells of them, and `fix` moves them.

Source: Valkey 8.0 replicates SETSLOT and has open slots follow failovers; Redis 7.0 does neither.
"""

from __future__ import annotations

from shoal.cluster import epochs
from shoal.cluster.context import Context
from shoal.cluster.effects import Level, ReplicateOpenSlots
from shoal.cluster.events import (
    OpenSlotsCopied,
    SetSlot,
    SetSlotImporting,
    SetSlotMigrating,
    SetSlotNode,
    SetSlotStable,
)
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.view import Node

# The marks of a shard, on its primary and its replicas


def replicate(context: Context) -> None:
    """Put the marks that this step changed into the replication stream."""
    changed = context.view.reopened_slots
    if changed:
        if context.myself.is_primary:
            context.emit(ReplicateOpenSlots(tuple(_request_for(context, slot) for slot in sorted(changed))))
        changed.clear()


def _request_for(context: Context, slot: int) -> SetSlot:
    """The SETSLOT that gives a replica the mark this slot has now.

    A slot that went to another node is closed by NODE, never by STABLE. A replica that promoted itself with
    a STABLE slot, before it had heard of the new owner, would serve the slot as if its keys did not exist.
    """
    view = context.view
    if slot in view.migrating:
        return SetSlotMigrating(slot, view.migrating[slot].id)
    if slot in view.importing:
        return SetSlotImporting(slot, view.importing[slot].id)
    owner = view.slot_owner[slot]
    return SetSlotStable(slot) if owner is None else SetSlotNode(slot, owner.id)


def receive_from_primary(context: Context, request: SetSlot) -> None:
    """The primary's stream changes a mark.

    Who owns a slot is known from the bus alone, with the epoch that makes it stick. So a mark that NODE
    closes stays until the new owner is heard (`settle_marks`): until then it leads to the keys.
    """
    if context.myself.is_primary:
        return
    view = context.view
    match request:
        case SetSlotMigrating(slot, node_id):
            view.mark_migrating(slot, view.nodes.get(node_id))
        case SetSlotImporting(slot, node_id):
            view.mark_importing(slot, view.nodes.get(node_id))
        case SetSlotStable(slot):
            view.close_slot(slot)
        case SetSlotNode(slot, node_id):
            named, mine = view.nodes.get(node_id), context.myself.shard_primary
            if named is mine or view.slot_owner[slot] is not mine:
                view.mark_migrating(slot, None)
            if named is not mine or view.slot_owner[slot] is mine:
                view.mark_importing(slot, None)
    context.changed()
    context.persist()


def receive_copy(context: Context, copied: OpenSlotsCopied) -> None:
    """A full synchronisation ended: the primary's marks take the place of ours, as its keys do."""
    if context.myself.is_primary:
        return
    view = context.view
    view.close_all_slots()
    for slot, node_id in copied.migrating:
        view.mark_migrating(slot, view.nodes.get(node_id))
    for slot, node_id in copied.importing:
        view.mark_importing(slot, view.nodes.get(node_id))
    context.changed()
    context.persist()


# Slots that change hands


def settle_marks(context: Context, claimant: Node, won: int) -> None:
    """Bring the marks of slots in line with their new owner.

    If the claimant took over from another node of its shard, the move goes on with it. If it is of a
    third shard, an operator decided so, and the move is over. Keys that are still here then are marked.
    """
    view, shard = context.view, context.myself.shard_primary
    for slot in slots_of(won & view.migrating_bits):
        if not claimant.is_in_shard_of(context.myself):
            view.mark_migrating(slot, None)
    for slot in slots_of(won & view.importing_bits):
        source = view.importing[slot]
        if claimant is shard:
            view.mark_importing(slot, None)
        elif source is not claimant:
            is_wanted = source.is_in_shard_of(claimant) or context.dataset.count_keys_in_slot(slot)
            view.mark_importing(slot, claimant if is_wanted else None)


def keep_lost_keys(context: Context, owner: Node, lost: int) -> None:
    """Mark the slots that went to `owner` while keys of theirs are still here.

    How it arises: a slot was given away before all its keys had moved, by a tool in a hurry or two tools at
    once; or this node was cut off while its slots were given to others, and took writes meanwhile.
    What goes wrong if the keys are deleted: they may be the only copy.
    A replica leaves the marks to its primary, whose stream brings them.
    """
    if not context.myself.is_primary:
        return
    drop_stale_marks(context)
    left = _with_keys(context, lost & ~context.view.importing_bits)
    for slot in left:
        context.view.mark_importing(slot, owner)
    if left:
        context.note(
            Level.WARNING,
            f"{len(left)} slots that belong to {owner.id} now still have keys here. They are kept, and the "
            "slots set to importing state, so that the cluster can be fixed.",
        )


def holds_keys_of_others(context: Context, lost: int) -> bool:
    """Whether there are keys here of slots just lost or being imported: maybe the only copies."""
    return bool(_with_keys(context, lost | context.view.importing_bits))


def _with_keys(context: Context, slots: int) -> list[int]:
    return [slot for slot in slots_of(slots) if context.dataset.count_keys_in_slot(slot)]


def follow_failover(context: Context, successor: Node, predecessor: Node | None = None) -> None:
    """`successor` is its shard's primary now: marks that name another node of the shard name it.

    The primary that it followed counts whatever the shard ids say, because Redis 7.0 sends none.
    """
    view = context.view
    if successor.is_in_shard_of(context.myself):
        return
    for marks, mark in ((view.migrating, view.mark_migrating), (view.importing, view.mark_importing)):
        moved = [
            slot
            for slot, peer in marks.items()
            if peer is predecessor or (peer is not successor and peer.is_in_shard_of(successor))
        ]
        for slot in moved:
            mark(slot, successor)
        if moved:
            context.note(
                Level.NOTICE,
                f"Failover occurred at the other end of {len(moved)} open slots: it is {successor.id} now.",
            )
            context.changed()
            context.persist()


def drop_stale_marks(context: Context) -> None:
    """On a primary: a mark of a slot that has moved on meanwhile is of no use."""
    view = context.view
    for slot in slots_of(view.migrating_bits & ~view.myself.slot_bits):
        view.mark_migrating(slot, None)
    for slot in slots_of(view.importing_bits & view.myself.slot_bits):
        view.mark_importing(slot, None)


# Two claims to one slot while a migration is being closed


def note_import(context: Context, slot: int, source: Node | None) -> None:
    """We closed the import of a slot; `source` may not know yet."""
    if source is not None:
        context.imported_bits[source] = context.imported_bits.get(source, 0) | 1 << slot


def forget_import(context: Context, slot: int) -> None:
    """An operator moves the slot on: a claim to it, also its old owner's, counts like any other again."""
    for source in context.imported_bits:
        context.imported_bits[source] &= ~(1 << slot)


def note_claims(context: Context, claimant: Node, claimed: int) -> None:
    """What a source does not claim any more it has let go of; a replica has no claim of its own."""
    if claimant.is_replica:
        context.imported_bits.pop(claimant, None)
        return
    for source in [source for source in context.imported_bits if source.is_in_shard_of(claimant)]:
        context.imported_bits[source] &= claimed
        if not context.imported_bits[source]:
            del context.imported_bits[source]


def weigh_by_migration(context: Context, claimant: Node, contested: int, won: int) -> int:
    """Correct who wins contested slots where one side is about to learn that their migration has ended.

    How it arises: the target closes a migration and claims the slot. Before the source hears that, it takes a
    fresh epoch for another reason: it is itself the target of a second reshard, say, or was failed over.
    What goes wrong without the rule: its old claim has the greater epoch now. The target gives the slot
    back, with all its keys; the source then hears the target's claim, or is told by the tool, and lets go as
    well. Nobody has the slot, and no node that is asked for its keys has them.
    The rule: the target does not yield a slot to its source before the source has once stopped claiming it,
    and takes a greater epoch if it needs one for the others. The source yields a slot it is migrating, and
    has no key of any more, to the node it is migrating it to, whatever the epochs.
    Why it ends: the source hears the greater epoch, or the target's plain claim, and stops claiming.
    """
    given = contested & context.view.migrating_bits & context.myself.slot_bits & ~won
    for slot in slots_of(given):
        if context.view.migrating[slot] is claimant and not context.dataset.count_keys_in_slot(slot):
            won |= 1 << slot
    kept = 0
    for source, bits in context.imported_bits.items():
        if source.is_in_shard_of(claimant):
            kept |= bits & won & context.myself.slot_bits
    if kept:
        epochs.bump_without_consensus(context)
        context.changed(news=True)
    return won & ~kept
