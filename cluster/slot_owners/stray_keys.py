"""Notices a primary's stray keys, and keeps their slots from coming back before they are gone.

*Stray keys* are in a slot that another shard owns, and that no migration involves. The slot was taken by
force, or has moved while this node was away. No client has read them since, so they may be outdated. They may
also be the only copies. `find_removal` decides, and the server removes them (docs/internals/stray-keys.md).

A node that starts or takes over may have an outdated view, in which an import has not ended or not begun.
So the slots that it finds then are *unchecked*, until their owner has said that it has them.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state import removal
from shoal.cluster.state.context import AdminError, Context
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.removal import Holdings, Removal
from shoal.cluster.state.shards import own_shard
from shoal.cluster.state.view import ClusterView


def removal_of(view: ClusterView) -> Removal:
    """Return the slots whose keys this node must remove. A replica leaves that to its primary."""
    if view.myself.is_replica:
        return Removal()
    served = own_shard(view).slots
    holdings = Holdings(
        in_use=served | view.importing_bits,
        foreign=view.assigned_bits & ~(served | view.unclaimed_bits),
        left_open=view.left_open_bits,
        stray=view.stray_bits & ~view.unchecked_bits,
        handoffs=view.handoffs.values(),
    )
    return removal.find_removal(holdings)


def update(context: SlotContext) -> None:
    """Look for keys in the slots that have gone out of use. Runs after each change of the topology."""
    view = context.view
    migrating = handoffs.slots_in_stages(view, *Stage)
    if view.left_open_bits:
        view.left_open_bits &= ~(view.myself.shard_primary.slot_bits | migrating)
    unused = removal_of(view).slots & ~migrating
    unseen = unused & ~((context.empty_bits or 0) | view.stray_bits)
    found = context.dataset.slots_with_keys(unseen) if unseen else 0
    if found and context.empty_bits is None:
        view.unchecked_bits = found & ~context.dataset.marked_slots()
    view.stray_bits = view.stray_bits & unused | found
    view.unchecked_bits &= view.stray_bits
    context.empty_bits = unused & ~view.stray_bits if view.myself.is_primary else None
    if found:
        context.strays_found_ms = context.now_ms
        slots = "1 slot" if found.bit_count() == 1 else f"{found.bit_count()} slots"
        context.log(Level.WARNING, f"This node has keys in {slots} of other shards.")


def end(context: Context, slots: int) -> None:
    """Note that neither a restart nor a failover can bring back the stray keys of these slots."""
    context.view.stray_bits &= ~slots
    context.changed()


def correct_imports(context: SlotContext, confirmed: int, denied: int) -> None:
    """Mark the slots that their owner is moving here as importing. The keys of the others are stray."""
    view = context.view
    for slot in slots_of(confirmed & view.stray_bits):
        view.mark_importing(slot, view.slot_owner[slot])
    for slot in slots_of(denied & view.importing_bits):
        view.mark_importing(slot, None)
    view.left_open_bits &= ~denied
    view.unchecked_bits &= ~denied
    context.changed()
    context.persist(fsync=True)


def refuse_slots(context: Context, slots: int) -> None:
    """Raise AdminError if serving or importing these slots would make stray keys readable."""
    if stray := slots & context.view.stray_bits:
        raise AdminError(
            f"Slot {next(slots_of(stray))} still has old keys here, which this node is moving to a kept copy."
            " Try again later, or see shoal why"
        )


def is_worth_waiting(context: SlotContext, slot: int, now_ms: int) -> bool:
    """Whether a slot has stray keys that may be gone soon. Without room for their copy, they never are."""
    is_recent = now_ms - context.strays_found_ms < context.settings.node_timeout_ms
    return is_recent and bool(context.view.stray_bits >> slot & 1)
