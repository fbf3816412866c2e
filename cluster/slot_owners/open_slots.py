"""Open slots: keeping the MIGRATING and IMPORTING marks correct across replication and failovers.

While a slot is open, its keys are split between the source (MIGRATING) and the target (IMPORTING). Clients
find a key only through these two marks, so losing a mark makes keys unreachable. Three rules prevent that:

- Marks are part of a shard's data. The primary propagates each change in order with its writes, and a full
  sync includes them. If a promoted replica saw a key move, it also has the mark.
- A mark refers to a shard. When the node at the other end is failed over, the mark points to its successor.
- Losing a slot never deletes keys. The slot is marked as importing from its new owner, just as at startup.
  `shoal check` reports it and `shoal fix` moves the keys.

Source: Valkey 8.0 replicates SETSLOT and has open slots follow failovers; Redis 7.0 does neither.
"""

from __future__ import annotations

from collections.abc import Callable

from shoal.cluster.effects import Level, ReplicateOpenSlots
from shoal.cluster.events import (
    OpenSlotsCopied,
    SetSlot,
    SetSlotImporting,
    SetSlotMigrating,
    SetSlotNode,
    SetSlotStable,
)
from shoal.cluster.health import cluster_state
from shoal.cluster.slot_owners import epochs
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node

# Replicating marks within a shard


def replicate(context: Context) -> None:
    """Put the marks that this step changed into the replication stream."""
    changed = context.view.changed_marks
    if changed:
        if context.myself.is_primary:
            context.emit(ReplicateOpenSlots(tuple(_request_for(context, slot) for slot in sorted(changed))))
        changed.clear()


def _request_for(context: Context, slot: int) -> SetSlot:
    """Return the SETSLOT that reproduces this slot's mark on a replica.

    A slot that moved away is closed with NODE, never STABLE. After STABLE, a replica that is promoted before
    it learns of the new owner would serve the slot as if it were empty.
    """
    view = context.view
    if slot in view.migrating:
        return SetSlotMigrating(slot, view.migrating[slot].id)
    if slot in view.importing:
        return SetSlotImporting(slot, view.importing[slot].id)
    owner = view.slot_owner[slot]
    return SetSlotStable(slot) if owner is None else SetSlotNode(slot, owner.id)


def receive_from_primary(context: Context, request: SetSlot) -> None:
    """Apply a SETSLOT from the replication stream.

    Ownership changes only through the cluster bus, where a claim comes with its epoch. After NODE, the mark
    therefore stays and leads clients to the keys until the new owner's claim arrives (see `update_marks`).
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
            named = view.nodes.get(node_id)
            mine = context.myself.shard_primary
            if named is mine or view.slot_owner[slot] is not mine:
                view.mark_migrating(slot, None)
            if named is not mine or view.slot_owner[slot] is mine:
                view.mark_importing(slot, None)
    context.changed()
    context.persist()


def receive_full_sync(context: Context, copied: OpenSlotsCopied) -> None:
    """Replace our marks with the primary's after a full sync.

    A primary that restarts from a snapshot keeps the marks of nodes.conf. It propagates those that differ,
    because a replica may continue from the snapshot's offset.
    """
    view = context.view
    if context.myself.is_primary:
        for marks, loaded in ((view.migrating, copied.migrating), (view.importing, copied.importing)):
            current = {(slot, node.id) for slot, node in marks.items()}
            view.changed_marks.update(slot for slot, _ in current.symmetric_difference(loaded))
        return
    view.close_all_slots()
    for slot, node_id in copied.migrating:
        view.mark_migrating(slot, view.nodes.get(node_id))
    for slot, node_id in copied.importing:
        view.mark_importing(slot, view.nodes.get(node_id))
    context.changed()
    context.persist()


# Changes of ownership


def update_marks(context: Context, claimant: Node, won: int) -> None:
    """Update the marks of the slots that `claimant` has won.

    If the claimant replaced another node of its shard, the migration continues with it. If it belongs to a
    third shard, an operator reassigned the slot and the migration is over. A slot with keys here stays
    marked.
    """
    view = context.view
    shard = context.myself.shard_primary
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
    """Mark lost slots as importing from `owner` if they still have keys here.

    How it arises: a slot was reassigned before all its keys had moved, by a hasty tool or by two tools at
    once. Or this node accepted writes during a partition while its slots were reassigned.
    Why it matters: these keys may be the only copies, so they must not be deleted.

    A replica gets the marks from its primary's replication stream.
    """
    if not context.myself.is_primary:
        return
    drop_stale_marks(context)
    left = _with_keys(context, lost & ~context.view.importing_bits)
    for slot in left:
        context.view.mark_importing(slot, owner)
    if left:
        context.log(
            Level.WARNING,
            f"{len(left)} slots that belong to {owner.id} now still have keys here. They are kept, and the "
            "slots set to importing state, so that the cluster can be fixed.",
        )


def holds_keys_of_others(context: Context, lost: int) -> bool:
    """Whether any lost or importing slot has keys here. They may be the only copies."""
    return bool(_with_keys(context, lost | context.view.importing_bits))


def _with_keys(context: Context, slots: int) -> list[int]:
    return [slot for slot in slots_of(slots) if context.dataset.count_keys_in_slot(slot)]


def follow_failover(context: Context, successor: Node, predecessor: Node | None = None) -> None:
    """Point all marks that name a node of `successor`'s shard to `successor`, its new primary.

    Marks that name `predecessor` move regardless of shard ids, because Redis 7.0 sends none.
    """
    _redirect_marks(context, successor, lambda peer: peer is predecessor or peer.is_in_shard_of(successor))


def _redirect_marks(context: Context, successor: Node, is_replaced: Callable[[Node], bool]) -> None:
    """Point the marks that name a replaced node to `successor`, unless that is in our own shard."""
    view = context.view
    if successor.is_in_shard_of(context.myself):
        return
    for marks, mark in ((view.migrating, view.mark_migrating), (view.importing, view.mark_importing)):
        moved = [slot for slot, peer in marks.items() if peer is not successor and is_replaced(peer)]
        for slot in moved:
            mark(slot, successor)
        if moved:
            context.log(
                Level.NOTICE,
                f"Failover occurred at the other end of {len(moved)} open slots: it is {successor.id} now.",
            )
            context.changed()
            context.persist()


def correct_marks_of_replica(context: Context, replica: Node, primary: Node) -> None:
    """Point the marks that name `replica` to its primary. Runs for every ping of a replica.

    Following a failover once is not enough. The replication stream can bring a mark that names the former
    primary after the bus has reported the failover, and the shard ids that we know can be out of date.
    For the same reason, the marks that name other nodes stay.
    """
    view = context.view
    if replica in view.migrating.values() or replica in view.importing.values():
        _redirect_marks(context, primary, lambda peer: peer is replica)


def drop_stale_marks(context: Context) -> None:
    """On a primary: unmark migrating slots that it does not own and importing slots that it does."""
    view = context.view
    for slot in slots_of(view.migrating_bits & ~view.myself.slot_bits):
        view.mark_migrating(slot, None)
    for slot in slots_of(view.importing_bits & view.myself.slot_bits):
        view.mark_importing(slot, None)


# Competing claims at the end of a migration


def protect_import(context: SlotContext, slot: int, source: Node | None) -> None:
    """Record that we finished importing a slot, which `source` may still claim."""
    if source is not None:
        context.imported_bits[source] = context.imported_bits.get(source, 0) | 1 << slot


def unprotect_import(context: SlotContext, slot: int) -> None:
    """Stop protecting an imported slot from its source's claim, because an operator is moving it again."""
    for source in context.imported_bits:
        context.imported_bits[source] &= ~(1 << slot)


def confirm_imports(context: SlotContext, claimant: Node, claimed: int) -> None:
    """Stop protecting imported slots that their source has stopped claiming. A replica claims none."""
    if claimant.is_replica:
        context.imported_bits.pop(claimant, None)
        return
    for source in [source for source in context.imported_bits if source.is_in_shard_of(claimant)]:
        context.imported_bits[source] &= claimed
        if not context.imported_bits[source]:
            del context.imported_bits[source]


def adjust_for_migration(context: SlotContext, claimant: Node, contested: int, won: int) -> int:
    """Adjust the slots `won` by a claim when only one side knows that a migration has ended.

    How it arises: the target finishes a migration and claims the slot. Before that claim reaches the source,
    the source takes a new epoch for another reason, such as an import of its own or a failover.
    Why it matters: the source's stale claim now has the greater epoch, so the target gives up the slot
    although it holds all the keys. The source then gets the target's claim or the tool's SETSLOT and gives it
    up too. The slot has no owner, and its keys are unreachable.
    The rule: the target does not yield the slot to the source until the source has once stopped claiming it.
    If necessary, it bumps its epoch to convince the other nodes. The source yields an empty migrating slot to
    its target regardless of epochs.
    Why it ends: the source receives the target's claim, with either epoch, and stops claiming the slot.
    """
    given = contested & context.view.migrating_bits & context.myself.slot_bits & ~won
    for slot in slots_of(given):
        if context.view.migrating[slot] is claimant and not context.dataset.count_keys_in_slot(slot):
            won |= 1 << slot
    kept = 0
    for source, bits in context.imported_bits.items():
        if source.is_in_shard_of(claimant):
            kept |= bits & won & context.myself.slot_bits
    if kept and not cluster_state.may_be_replaced(context, context.now_ms):
        epochs.bump_without_consensus(context)
        context.changed(announce=True)
    return won & ~kept
