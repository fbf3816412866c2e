"""Slot ownership at the end of an atomic migration.

The server moves the data and decides when to save a handoff (handoff_state.py). This module applies the
handoffs to claims, and notices when both shards know the new owner. docs/internals/slot-migration.md explains
the whole protocol.

A *handoff* is one side's saved state of a migration. The *grant* is the source's permission to claim the
slots, given in `handoff.epoch`. The stages are:

- On the source: LEAVING (the slots are paused), GIVEN (the target has claimed them) and TRIMMING (it deletes
  its copy). It serves the slots in none of them.
- On the target: ARRIVING, then ACCEPTED (it has all keys and the grant) or DISCARDING (it deletes its copy).

An *open handoff* is one that the source still has. It is closed once the source says that it is over.
"""

from __future__ import annotations

from dataclasses import replace

from shoal.cluster.bus.messages import Header
from shoal.cluster.effects import PersistConfig, PrepareDiscard
from shoal.cluster.events import (
    ClaimSlots,
    DropHandoff,
    HandoffEvent,
    HandoffKeysKept,
    HandoffsCopied,
    SaveHandoff,
)
from shoal.cluster.health import cluster_state
from shoal.cluster.membership import pings
from shoal.cluster.slot_owners import drain_gossip, epochs, open_slots, outdated_handoffs
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import bitmap_to_bits, slots_of
from shoal.cluster.state.context import AdminError, Context
from shoal.cluster.state.drain_records import receipt_of
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Handoff, Stage
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shards import Shard, own_shard, peer_shard
from shoal.cluster.state.view import ClusterView
from shoal.cluster.voters import absent_owners, fencing


def slots_in_stages(view: ClusterView, *stages: Stage) -> int:
    """The slots that have a handoff in one of these stages."""
    slots = 0
    for handoff in view.handoffs.values():
        if handoff.stage in stages:
            slots |= handoff.slots
    return slots


def hidden_slots(view: ClusterView) -> int:
    """The slots whose keys are here only as the copy of a migration."""
    if not view.handoffs:
        return 0
    return slots_in_stages(view, *Stage) & ~view.myself.shard_primary.slot_bits & ~view.importing_bits


def paused_slots(view: ClusterView) -> int:
    """The slots that neither side may serve, because they are about to change their owner."""
    if not view.myself.is_primary:
        return 0
    owned = view.myself.slot_bits
    leaving = slots_in_stages(view, *PAUSED_ON_SOURCE) & owned
    arriving = slots_in_stages(view, Stage.ACCEPTED) & ~owned
    return leaving | arriving


def is_claimed(view: ClusterView, handoff: Handoff) -> bool:
    """Whether this is an import whose slots our shard has claimed."""
    return handoff.stage is Stage.ACCEPTED and not handoff.slots & ~view.myself.shard_primary.slot_bits


def awaits_failed_source(view: ClusterView, handoff: Handoff) -> bool:
    """Whether our shard has claimed the slots, and keeps the handoff for a source that is down."""
    source = peer_shard(view, handoff).primary
    return is_claimed(view, handoff) and source is not None and (source.fail or source.noaddr)


def refuse_if_migrating(context: Context, slots: int) -> None:
    """Raise AdminError if an operator's change would interfere with a migration."""
    if context.view.handoffs and (busy := slots & slots_in_stages(context.view, *Stage)):
        raise AdminError(f"Slot {next(slots_of(busy))} is part of an atomic slot migration in progress")


# Saving


def handle(context: SlotContext, event: HandoffEvent) -> None:
    """Apply the server's change to the handoffs, or its claim of their slots."""
    match event:
        case SaveHandoff(handoff):
            _save(context, handoff)
        case DropHandoff(name):
            _drop(context, name)
        case HandoffKeysKept(name):
            context.view.doubted_handoffs -= {name}
            context.changed()
            _persist(context)
        case HandoffsCopied(handoffs, doubted):
            drop_all(context)
            for handoff in handoffs:
                _save(context, handoff)
            context.view.doubt(each for each in handoffs if each.name in doubted)
        case ClaimSlots(slots):
            epochs.set_own(context, epochs.next_epoch(context))
            context.view.assign(slots, context.myself)
            open_slots.drop_stale_marks(context)


def _save(context: SlotContext, handoff: Handoff) -> None:
    """Add or replace a handoff."""
    if not context.view.handoffs:
        context.announced_slots = context.myself.shard_primary.slot_bits
    target = context.view.nodes.get(handoff.peer)
    if handoff.stage is Stage.LEAVING and context.myself.is_primary and target is not None:
        absent_owners.send_before_slots(context, target)
    context.view.handoffs[handoff.name] = handoff
    epochs.observe(context, handoff.epoch)
    context.changed()
    _persist(context)
    if handoff.stage is Stage.DISCARDING:
        context.persist(fsync=True)  # it may void a grant whose keys a restart has lost


def _drop(context: SlotContext, name: str) -> None:
    """Delete a handoff."""
    context.view.handoffs.pop(name, None)
    context.view.doubted_handoffs -= {name}
    if not context.view.handoffs:
        context.last_headers.clear()
    context.changed()
    _persist(context)


def _persist(context: SlotContext) -> None:
    """Save the handoffs. A primary serves its clients during the fsync.

    A power failure may then undo a change that others have seen. So may a failover to a replica that has yet
    to receive it, which is why each step that relies on a handoff first waits until that is confirmed. A
    replica waits for the disk at once, because its next acknowledgment confirms the handoff.
    """
    context.persist(fsync=context.myself.is_replica)
    if context.myself.is_primary:
        context.emit(PersistConfig(fsync=False, fsync_in_background=True))


def remove_slots(context: SlotContext, handoff: Handoff, slots: int) -> None:
    """Take some of its slots out of a handoff, and delete it if none is left."""
    if slots == handoff.slots:
        _drop(context, handoff.name)
    else:
        _save(context, replace(handoff, slots=handoff.slots & ~slots))


def drop_all(context: SlotContext) -> None:
    """Delete all handoffs, when this node leaves its shard or copies its primary's."""
    for name in list(context.view.handoffs):
        _drop(context, name)


# Claims


def adjust_claim(context: Context, claimant: Node, config_epoch: int, contested: int, won: int) -> int:
    """Adjust the slots `won` by a claim from the other side of a handoff.

    How it arises: before the target's claim arrives, the source's shard takes a greater epoch, in a failover
    or for an import of its own.
    Why it matters: the slots would return to the source, which lacks the writes that the target accepted.
    The rule: the source yields to any claim that the target made after the grant, and to no earlier one. The
    target does not yield to the source, and raises its epoch to convince the other nodes. Only one that
    may have been replaced does yield. Its handoff then pauses the slots until it may claim them again.
    Why it ends: the source stops claiming the slots once it receives the target's claim.
    """
    view = context.view
    for handoff in view.handoffs.values():
        if claimant not in peer_shard(view, handoff) or claimant in own_shard(view):
            continue  # a source that has given away its last slots joins the target's shard
        disputed = handoff.slots & contested & own_shard(view).slots
        if handoff.stage in PAUSED_ON_SOURCE:
            follows_grant = config_epoch > handoff.epoch
            won = won | disputed if follows_grant else won & ~disputed
        elif handoff.stage is Stage.ACCEPTED and not cluster_state.may_be_replaced(context, context.now_ms):
            won &= ~disputed
    return won


def given_to(view: ClusterView, claimant: Node) -> int:
    """The slots whose keys `claimant` has received from this shard, or from a target that has finished."""
    slots = 0
    for handoff in view.handoffs.values():
        if handoff.stage not in PAUSED_ON_SOURCE:
            continue
        if claimant in peer_shard(view, handoff) or has_receipt(view, handoff):
            slots |= handoff.slots
    return slots


def has_receipt(view: ClusterView, handoff: Handoff) -> bool:
    """Whether this is an export that its target has finished while the source was forgotten."""
    return handoff.is_export and handoff.name in view.drains.shard_ids


# Progress


def receive_header(context: SlotContext, sender: Node, header: Header, link: Link) -> None:
    """Remember what a node reports, and pass the target's claim on to a replica that has missed it.

    If the target failed right after its claim, that replica would get no votes with the old epoch.
    """
    context.last_headers[sender.id] = header
    if paused_slots(context.view) & ~context.myself.slot_bits:
        context.changed()  # wakes the server, whose claim may be waiting for this header
    target = sender.primary
    if target is not None and header.config_epoch < target.config_epoch and given_to(context.view, target):
        context.send_update(link, target)


def has_missed_import(view: ClusterView, node: Node, slots: bytes) -> bool:
    """Whether an UPDATE gives our primary slots whose keys we may lack. We must not be elected with those.

    Such an UPDATE is ignored, except in a forced failover. Slots without an owner do not count here. They are
    checked when the claim is applied (see `slots_not_in_stream`).
    """
    assigned = bitmap_to_bits(slots) & view.assigned_bits
    return node is view.myself.primary and bool(slots_not_in_stream(view, assigned))


def slots_not_in_stream(view: ClusterView, slots: int) -> int:
    """Return the slots that are new to our shard, and that our replication stream has not brought here.

    ownership.py asks this when it applies a claim by another node of our shard. If there are any such slots,
    we may lack their keys, and must not take over until we have synced. That holds even for a slot that had
    no owner in our view: its keys may come from a source that was since forgotten or made a replica.
    """
    expected = own_shard(view).slots | view.importing_bits | slots_in_stages(view, Stage.ACCEPTED)
    return slots & ~expected


def advance(context: SlotContext) -> None:
    """Announce a change of owner without delay, and update the handoffs. Runs after every event."""
    me = context.myself
    if context.announced_slots != me.shard_primary.slot_bits:
        context.announced_slots = me.shard_primary.slot_bits
        pings.broadcast_pong(context)
    if context.view.acts_as_primary:
        for handoff in list(context.view.handoffs.values()):
            if handoff.stage in PAUSED_ON_SOURCE:
                _advance_source(context, handoff)
            elif handoff.stage is Stage.ACCEPTED:
                _advance_target(context, handoff)
        if context.asked_epoch != context.view.current_epoch:  # replies to earlier pings may not count
            context.asked_epoch = context.view.current_epoch
            for node in _awaited_nodes(context):
                pings.send_ping(context, node)


def _advance_source(context: SlotContext, handoff: Handoff) -> None:
    """Move to GIVEN when the target has claimed the slots, and to TRIMMING when both shards know that."""
    view = context.view
    # If the target's shard is gone, we resume only once the acceptors have shown us any later migration.
    if peer_shard(view, handoff).primary in (None, view.myself):
        fencing.agree(context, outdated_handoffs.fencing_update(context, handoff))
    if handoff.stage is Stage.LEAVING:
        if _claimed_by_target(view, handoff):
            handoff = replace(handoff, stage=Stage.GIVEN)
            _save(context, handoff)
        elif _exclude_reassigned(context, handoff):
            return
    if _has_moved(view, handoff) and not _uninformed(context, handoff) and prepare_deletion(context, handoff):
        _save(context, replace(handoff, stage=Stage.TRIMMING))


def prepare_deletion(context: Context, handoff: Handoff) -> bool:
    """Have the keys of an export with a receipt saved aside. Returns whether they may be deleted now.

    A receipt shows that the target got the keys. That may be long ago, and the target may have lost them.
    """
    receipt = receipt_of(handoff)
    if not has_receipt(context.view, handoff) or context.dataset.may_discard(receipt):
        return True
    if not any(map(context.dataset.count_keys_in_slot, slots_of(handoff.slots))):
        return True
    context.emit(PrepareDiscard(receipt, handoff.slots))
    return False


def _claimed_by_target(view: ClusterView, handoff: Handoff) -> int:
    """Return the slots of an export that our view gives to its target, or with a receipt to anyone else."""
    if has_receipt(view, handoff):
        return handoff.slots & view.assigned_bits & ~own_shard(view).slots
    return handoff.slots & peer_shard(view, handoff).slots


def _advance_target(context: SlotContext, handoff: Handoff) -> None:
    """Defend our claim with a new epoch if needed, and drop the handoff when both shards know the owner."""
    view = context.view
    if _exclude_reassigned(context, handoff) or _exclude_returned(context, handoff):
        return
    fencing.agree(context, outdated_handoffs.fencing_update(context, handoff))
    if not _has_moved(view, handoff):
        return
    is_known = not _uninformed(context, handoff)
    # Even if the source has yielded, its old claim may still be in transit.
    if _must_defend(context, handoff) and (is_known or _is_disputed(context, handoff)):
        if not outdated_handoffs.may_take_epoch(context, handoff):
            return
        epochs.set_own(context, epochs.next_epoch(context))
    if is_known:
        if handoff.peer not in view.nodes:
            drain_gossip.publish(context, receipt_of(handoff))
        _drop(context, handoff.name)


def _must_defend(context: SlotContext, handoff: Handoff) -> bool:
    """Whether the source still has the handoff open, with a config epoch that is not below ours."""
    source = outdated_handoffs.source_of(context.view, handoff)
    if source is None or outdated_handoffs.is_closed(context, handoff):
        return False
    return source.config_epoch >= context.myself.config_epoch


def _is_disputed(context: SlotContext, handoff: Handoff) -> bool:
    """Whether the source still claims the slots, or one of our replicas has seen our claim lose."""
    me = context.myself
    return bool(outdated_handoffs.claimed_by_source(context, handoff)) or any(
        handoff.slots & ~bitmap_to_bits(header.slots)
        for header in context.last_headers.values()
        if (header.replica_of, header.config_epoch) == (me.id, me.config_epoch)
    )


def _exclude_reassigned(context: SlotContext, handoff: Handoff) -> bool:
    """Leave out the slots that an operator has forced on a third shard. Returns whether there were any.

    That shard lacks their keys, so they are kept for `shoal fix`.
    """
    view = context.view
    taken = handoff.slots & view.assigned_bits & ~own_shard(view).slots & ~peer_shard(view, handoff).slots
    if taken:
        _exclude(context, handoff, taken)
    return bool(taken)


def _exclude_returned(context: SlotContext, handoff: Handoff) -> bool:
    """Leave out the slots that the source serves again. Returns whether there were any.

    For example, this target was down while its successor finished the handoff, and the slots later moved
    back. Our keys are then stale. We discard them if all slots have returned, and we own or import none.
    """
    source = outdated_handoffs.source_of(context.view, handoff)
    returned = outdated_handoffs.claimed_by_source(context, handoff)
    if source is None or not returned or not outdated_handoffs.is_closed(context, handoff):
        return False
    discardable = returned & ~own_shard(context.view).slots & ~context.view.importing_bits
    if discardable == handoff.slots:
        context.view.doubt([handoff])  # an operator may have forced the slots on a source without their keys
        _save(context, replace(handoff, stage=Stage.DISCARDING))
    else:
        _exclude(context, handoff, returned)
        pings.send_ping(context, source)  # its next claim counts
    return True


def _exclude(context: SlotContext, handoff: Handoff, slots: int) -> None:
    """Remove slots from a handoff, and keep any of their keys for a repair."""
    remove_slots(context, handoff, slots)
    for owner in context.view.others():
        open_slots.keep_lost_keys(context, owner, slots & owner.slot_bits)


def _has_moved(view: ClusterView, handoff: Handoff) -> bool:
    """Whether all slots of the handoff have changed their owner in our view."""
    if handoff.stage is Stage.GIVEN:
        return not handoff.slots & (view.myself.slot_bits | ~view.assigned_bits)
    return is_claimed(view, handoff)


def awaited_replicas(context: Context, shard: Shard) -> list[Node]:
    """Return the shard's replicas that must keep up with a migration.

    With a layout, a stalled replica counts as failed as soon as the shard has another. Otherwise one broken
    link could pause the slots of a handoff for ever.
    """
    view = context.view
    replicas = shard.working_replicas
    primary = shard.primary if view.is_self_managing else None
    if primary is None:
        return replicas
    stalled = context.progress.stalled if primary.is_myself else view.stalled_nodes_of(primary)
    return [node for node in replicas if node.id not in stalled] or replicas


def _uninformed(context: SlotContext, handoff: Handoff) -> list[Node]:
    """The nodes of both shards that have yet to report the new owner. The handoffs stay until there are none.

    A replica's header has its primary's slots as the replica knows them, which are those that it would claim
    after a failover. A header from before the claim has an epoch that is too small.
    """
    view = context.view
    ours = own_shard(view)
    theirs = peer_shard(view, handoff)
    source, target = (ours, theirs) if handoff.is_export else (theirs, ours)
    moved = _claimed_by_target(view, handoff) if handoff.is_export else handoff.slots & target.slots
    nodes = awaited_replicas(context, source)
    peer = theirs.primary
    if not has_receipt(view, handoff):
        nodes += awaited_replicas(context, target)
        if peer is not None and _is_awaited(handoff, peer):
            nodes.append(peer)
    epoch = max(handoff.epoch + 1, view.myself.config_epoch)

    def is_informed(node: Node) -> bool:
        header = context.last_headers.get(node.id)
        if header is None or header.current_epoch < epoch:
            return False
        if handoff.is_export and node is peer and outdated_handoffs.needs_confirmation(view, header):
            return False
        expected = moved if node in target else 0
        return bitmap_to_bits(header.slots) & moved == expected

    return [node for node in nodes if not node.is_myself and not is_informed(node)]


def _is_awaited(handoff: Handoff, peer: Node) -> bool:
    """Whether a handoff stays until this primary of the other shard has reported the new owner.

    A source that has failed may not have heard the claim. If the slots moved on before its return, it would
    take that for an operator's force, and keep its outdated keys for a repair. So the target waits for it.
    It does not wait for a failed primary whose successor has handed over the shard's last slots. For a source
    that is forgotten, it leaves a receipt instead.
    """
    if handoff.is_export or not (peer.fail or peer.noaddr):
        return True
    return peer.id == handoff.peer or peer.owns_slots


def ping_uninformed(context: SlotContext) -> None:
    """Ask for the headers that a handoff waits for. The next routine ping may be seconds away."""
    for node in _awaited_nodes(context):
        if not node.contact.ping_sent_ms:
            pings.send_ping(context, node)


def _awaited_nodes(context: SlotContext) -> list[Node]:
    """Return the nodes from which any of our handoffs needs a fresh header."""
    view = context.view
    nodes: list[Node] = []
    for handoff in view.handoffs.values() if view.myself.is_primary else ():
        if has_moved := _has_moved(view, handoff):
            nodes += _uninformed(context, handoff)
        if handoff.stage is Stage.ACCEPTED and (not has_moved or _must_defend(context, handoff)):
            nodes += outdated_handoffs.unheard(context, handoff)
    return list(dict.fromkeys(nodes))
