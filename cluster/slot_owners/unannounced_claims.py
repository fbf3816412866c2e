"""A shard keeps a slot that its primary has imported just before it failed.

How it arises: the target of a key-by-key move takes the slot, and shows its claim to the source. It fails
before its next announcement, so its replicas still have the slot as importing.
Why it matters: the source has released the slot to a dead node, and the successor does not claim it. So the
source reports the cluster as down, although the successor has the keys.
The rule: a node answers a ping from the shard of a failed primary with that primary's claim, if the ping
lacks some of its slots. The receiver accepts the claim only if it is importing all the slots that it lacks,
and their sources have released them. That shows that it has followed those moves, and that the claim is not
from an earlier stay of a slot in its shard. A replica assigns them to its primary, and a successor to itself.
Why it ends: the shard's next ping has the slots, or the failed primary returns or is forgotten.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, Module
from shoal.cluster.slot_owners import epochs, ownership
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import bitmap_to_bits, slots_of, without
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import format_ranges, parse_ranges
from shoal.cluster.state.health import MODULE_ID, MessageKind
from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.view import ClusterView


def receive_ping(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Send the claim of a failed primary to a node of its shard that lacks some of its slots."""
    view = context.view
    for owner in view.failing:
        if owner is sender or not (owner.fail and owner.owns_slots and owner.is_in_shard_of(sender)):
            continue
        claimed = without(owner.slot_bits, view.unclaimed_bits)
        if sender.runs_shoal and without(claimed, bitmap_to_bits(header.slots)):
            payload = f"{owner.id} {owner.config_epoch} {format_ranges(claimed)}".encode()
            context.send(link, Module(context.header(), MODULE_ID, MessageKind.UNANNOUNCED_CLAIM, payload))


def receive(context: SlotContext, payload: bytes) -> None:
    """Finish the imports that our primary, or the one that we have replaced, has finished unnoticed."""
    try:
        owner_id, number, ranges = payload.decode("ascii").split()
        config_epoch = parse_number(number)
        claimed = parse_ranges(ranges)
    except ValueError:
        return
    view = context.view
    me = context.myself
    owner = view.nodes.get(owner_id)
    imported = without(claimed, me.shard_primary.slot_bits)
    if owner is None or not imported or not all(_is_released(view, slot) for slot in slots_of(imported)):
        return
    if config_epoch < owner.config_epoch:
        return  # the owner may have given those slots away since
    if owner is me.primary:
        if config_epoch > owner.config_epoch:
            ownership.mark_unclaimed(context, owner, claimed)  # the new epoch must not count for those slots
        owner.config_epoch = config_epoch
        epochs.observe(context, config_epoch)
        ownership.reassign_slots(context, owner, imported)
    elif me.owns_slots and owner.is_in_shard_of(me):
        # The import may have given it the very epoch in which we were elected.
        epochs.resolve_collision(context, owner, config_epoch)
        if config_epoch < me.config_epoch:
            ownership.inherit(context, imported)


def _is_released(view: ClusterView, slot: int) -> bool:
    """Whether we are importing the slot, and its source's shard no longer claims it.

    The mark and the owner can name different nodes of that shard, because marks also arrive in the
    replication stream. Only if the mark names the later primary does that show that it left the slot out.
    """
    source = view.importing.get(slot)
    if source is None:
        return False
    owner = view.slot_owner[slot]
    if owner is None:
        return True
    is_dropped = bool(view.unclaimed_bits >> slot & 1)
    is_left_out = source.is_primary and source.config_epoch > owner.config_epoch
    return owner.is_in_shard_of(source) and (is_dropped or is_left_out)
