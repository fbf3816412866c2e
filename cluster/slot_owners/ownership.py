"""Slot ownership: which claim wins a slot, and what a node does when it loses slots.

Every packet carries a claim: the sender's slots and config epoch, or its primary's if it is a replica. In a
stable cluster the claim matches our view, and handling it costs one comparison of 2,048 bytes.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster.bus.extensions import MalformedPacket, node_id
from shoal.cluster.bus.messages import Header, Update
from shoal.cluster.effects import Level
from shoal.cluster.health import cluster_state, data_age, records
from shoal.cluster.membership import failure_detection, gossip
from shoal.cluster.slot_owners import (
    claim_order,
    drained_shards,
    dropped_slots,
    epochs,
    handoffs,
    open_slots,
    own_role,
)
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import ALL_SLOTS, bitmap_to_bits, bits_to_bitmap, slots_of, without
from shoal.cluster.state.context import Context
from shoal.cluster.state.handoff_state import PAUSED_ON_SOURCE, Stage, parse_ranges
from shoal.cluster.state.markers import parse_number
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shards import own_shard


def receive_claim(context: SlotContext, sender: Node, header: Header, link: Link) -> None:
    """Apply the claim in a packet, and send an UPDATE if the claim is outdated.

    The UPDATE follows our PONG on the same link. A restarted primary takes a PONG alone for consent.
    """
    claimant = sender.shard_primary
    if context.view.handoffs:
        handoffs.receive_header(context, sender, header, link)
    if context.imported_bits:
        open_slots.confirm_imports(context, sender, bitmap_to_bits(header.slots))
    if header.slots == claimant.bitmap and not claimant.slot_bits & context.view.unclaimed_bits:
        return
    claimed = bitmap_to_bits(header.slots)
    if sender.is_primary:
        _record_dropped_claims(context, sender, header.config_epoch, claimed, link)
        doubtful = _doubtful_slots(context, sender, header.config_epoch, link)
        _resolve_claim(context, sender, header.config_epoch, claimed & ~doubtful)
    correct_claim(context, link, header, claimed & ~sender.shard_primary.slot_bits)


def _doubtful_slots(context: Context, sender: Node, config_epoch: int, link: Link) -> int:
    """Return the unclaimed slots that this packet must not win, if we have replaced its sender.

    How it arises: a slot leaves our shard, and moves on to a third. We hear the second owner drop it, and
    then get a late packet in which our old primary still claims it.
    Why it matters: `inherit_slots` would make that claim ours, and our epoch beats the real owner's.
    The rule: unless its epoch wins, such a claim counts only in the reply to a ping sent after the drop.
    Why it ends: if the old primary has really imported the slot, its next reply claims it too.
    """
    view = context.view
    me = context.myself
    if not (view.unclaimed_bits and me.is_primary):
        return 0
    if not sender.is_in_shard_of(me) or config_epoch >= me.config_epoch:
        return 0
    doubtful = 0
    for owner in view.others():
        is_later = claim_order.follows_drop(owner, link)
        if owner is not sender and owner.config_epoch >= config_epoch and not is_later:
            doubtful |= owner.slot_bits & view.unclaimed_bits
    return doubtful


def inherit_slots(context: SlotContext, sender: Node) -> None:
    """Take over slots that our old primary acquired before it knew that we had replaced it.

    How it arises: a primary finishes importing a slot. Its replica is promoted before it learns of that, and
    claims only the slots it knows.
    Why it matters: the old primary keeps a slot and stays a primary. Two primaries then hold the shard's
    data, and a repair tool may pick the older values.
    The rule: a promoted replica takes over all slots of its shard's earlier primaries. The shard id alone
    does not identify them, because a Redis replica keeps it when it is reset and starts a new shard.
    Why it ends: the old primary receives the claim and becomes a replica. Any slot it gets later comes with a
    greater epoch than that of our promotion.
    """
    me = context.myself
    promotion = context.promotion
    if promotion is None or not me.is_primary or sender in promotion.outsiders:
        return
    if sender is promotion.predecessor and sender.is_replica:
        promotion.predecessor = None
    epoch = me.config_epoch if sender is promotion.predecessor else promotion.epoch
    if sender.owns_slots and sender.config_epoch < epoch and sender.is_in_shard_of(me):
        inherit(context, sender.slot_bits)


def leave_shared_shard_id(context: SlotContext, sender: Node, header: Header) -> None:
    """Take a new shard ID if an older primary has ours, and we have not replaced it.

    How it arises: a Redis replica keeps its shard ID when it is reset, and then starts a shard of its own.
    Why it matters: both shards would have one record, which only we could write. A replica of the other
    primary would not learn that it lacks writes, and take over after a clean stop.
    The rule: once each has slots that the other does not claim, the primary with the greater epoch leaves.
    The other is then outranked by our old record, and replaces it after a re-election.
    """
    me = context.myself
    view = context.view
    if not (sender.is_in_shard_of(me) and sender.owns_slots and me.owns_slots):
        return
    if sender.config_epoch >= me.config_epoch or bitmap_to_bits(header.slots) & me.slot_bits:
        return
    if view.handoffs or view.migrating or view.importing or context.is_durable or records.is_mixed(view):
        return
    context.log(Level.NOTICE, f"Taking a new shard ID, because primary {sender.id} has the same one.")
    me.shard_id = context.random_id()
    context.changed(announce=True)
    context.persist(fsync=True)


def inherit(context: Context, slots: int) -> None:
    """Take and announce slots of a primary that we have replaced."""
    context.view.assign(slots, context.myself)
    open_slots.drop_stale_marks(context)
    context.changed(announce=True)
    context.persist(fsync=True)


def _record_dropped_claims(
    context: Context, owner: Node, config_epoch: int, claimed: int, link: Link
) -> None:
    """Mark the slots that their owner has stopped claiming. Any claim wins those, whatever its epoch.

    How it arises: there are two links to each node, one opened by each side, and packets are ordered only
    within a link. A packet sent before a slot moved to `owner` may arrive after one that claims the slot.
    Why it matters: if the stale packet counted, the slot's old owner, or a replica elected in its place,
    would get the slot back without its keys.
    The rule: a missing slot counts only in a packet that was certainly sent after the owner's latest claim.
    A greater epoch shows that on any link. Its drops must count at once, because we record that epoch.
    Why it ends: any other such packet makes us ask the owner.
    """
    if claimed & ~owner.slot_bits:
        claim_order.record_claim(context, owner, config_epoch, link)
    has_dropped = owner.slot_bits & ~claimed & ~context.view.unclaimed_bits
    if not has_dropped or config_epoch < owner.config_epoch:
        return
    if config_epoch > owner.claims.epoch or not claim_order.may_be_stale(context, owner, link):
        mark_unclaimed(context, owner, claimed)


def mark_unclaimed(context: Context, owner: Node, claimed: int) -> None:
    """Mark the slots of `owner` that are missing from its claim."""
    dropped = owner.slot_bits & ~claimed & ~context.view.unclaimed_bits
    if dropped:
        context.view.unclaimed_bits |= dropped
        claim_order.record_drop(context, owner)
        context.persist(fsync=True)  # nodes.conf may already have an epoch that the owner has taken since


def _resolve_claim(context: SlotContext, claimant: Node, config_epoch: int, claimed: int) -> None:
    """Assign to `claimant` the slots that its claim wins.

    How it arises: after a failover or a migration, the old and the new owner both claim a slot until the old
    one learns of the change.
    Why it matters: if the last packet won, the owner would flap with the order of packets.
    The rule: a claim wins a slot if the slot has no owner, if its owner has stopped claiming it, or if the
    claim's config epoch is strictly greater than the owner's. An unclaimed slot stays assigned to its last
    owner, because some node must be responsible for it until the next claim.
    Why it ends: config epochs only grow, and no two primaries keep the same one (see epochs.py).

    Source: Redis Cluster specification, "UPDATE messages" and "hash slots configuration propagation".
    """
    me = context.myself
    if claimant is me:
        return
    view = context.view
    reclaimed = view.unclaimed_bits & claimant.slot_bits & claimed
    if reclaimed and config_epoch >= claimant.config_epoch:  # an older epoch shows a late packet
        view.unclaimed_bits &= ~reclaimed
        context.persist(fsync=True)  # with a saved mark, a successor would leave the slot without an owner
    contested = claimed & ~claimant.slot_bits
    if not contested:
        return
    won = contested & (~view.assigned_bits | view.unclaimed_bits)
    for owner in view.nodes.values():
        if owner.slot_bits & contested and owner.config_epoch < config_epoch:
            won |= owner.slot_bits & contested
    won = open_slots.adjust_for_migration(context, claimant, contested, won)
    won = handoffs.adjust_claim(context, claimant, config_epoch, contested, won)
    if won:
        reassign_slots(context, claimant, won)


def reassign_slots(context: SlotContext, claimant: Node, won: int) -> None:
    """Give slots to `claimant`, and change our role if our primary lost its last slot.

    A primary that loses its last slot was failed over or drained, so it and its replicas follow the new
    owner. The exception is a node with keys in the lost or importing slots. The new owner may lack those
    keys, and a full sync would delete them. They stay unless they are outdated (drained_shards.py).

    If another node of our shard has slots, we follow that node, even if a third node took the last slot. This
    happens when the source of a migration is failed over: its successor and the target share its slots, and
    either claim may arrive first.

    In a handoff, only the source's current primary decides to follow the target. A replica may have to finish
    the handoff, and a replaced primary might copy a target that is just as outdated.
    """
    me = context.myself
    shard_primary = me.shard_primary
    assert claimant is not me, "this node takes slots only by its own decision"
    lost = shard_primary.slot_bits & won
    if claimant.is_in_shard_of(me):
        # Our shard may have imported slots whose keys we lack. We must not take over until we have synced.
        never_left = handoffs.slots_in_stages(context.view, *PAUSED_ON_SOURCE)
        if handoffs.slots_not_in_stream(context.view, won & ~never_left):
            data_age.record_missed_import(context)
    needs_fsync = claimant is shard_primary or not _is_bootstrap_claim(context, won)
    if _may_fsync_release_later(context, claimant, won):
        needs_fsync = False
    were_migrating = not lost & ~context.view.migrating_bits
    context.view.unassign(dropped_slots.left_behind(context, claimant, won))
    context.view.assign(won, claimant)
    open_slots.update_marks(context, claimant, won)
    # Other servers name one new owner in reply to each packet. We must know all before we serve.
    context.changed(announce=bool(lost) and me.is_primary and not context.view.state_ok)
    context.persist(fsync=needs_fsync)
    if lost:
        _on_slots_lost(context, claimant, lost, were_migrating=were_migrating)


def _on_slots_lost(context: SlotContext, claimant: Node, lost: int, *, were_migrating: bool) -> None:
    """Keep the keys of the slots that our primary has lost, or follow their owner (see `reassign_slots`)."""
    me = context.myself
    view = context.view
    has_slots = me.shard_primary.slot_count > 0
    if claimant.is_in_shard_of(me):
        context.imported_bits.clear()  # a replaced primary must not defend its last slots
    if not has_slots:
        successor = claimant if claimant.is_in_shard_of(me) else own_shard(view).owner
        if successor is not None:
            own_role.follow_new_owner(context, successor)
            return
    not_copied = lost & ~handoffs.given_to(view, claimant)
    open_slots.keep_lost_keys(context, claimant, not_copied)
    if me.is_primary:
        context.kept_bits |= not_copied & view.importing_bits
    if has_slots:
        return
    if open_slots.holds_keys_of_others(context, not_copied):
        drained_shards.set_keeps_lost_keys(context, keeps=True)
        return
    if handoffs.slots_in_stages(view, Stage.ARRIVING, Stage.ACCEPTED):
        return
    if any(handoffs.has_receipt(view, handoff) for handoff in view.handoffs.values()):
        return  # a full sync would delete the keys before they are saved aside
    was_handed_off = lost != not_copied
    # A primary that does not serve may lack the keys only because it has restarted without them.
    if me.is_primary and (was_handed_off or were_migrating or view.state_ok) and not view.refuses_psync:
        drained_shards.record_own_drain(context)
    if was_handed_off and (me.is_replica or cluster_state.may_be_replaced(context, context.now_ms)):
        return
    has_only_our_slots = lost == claimant.slot_bits  # as after a failover, if shard IDs are unknown
    if own_role.may_change_shard(context) or has_only_our_slots:
        own_role.follow_new_owner(context, claimant)


def _is_bootstrap_claim(context: Context, won: int) -> bool:
    """Whether a claim takes only slots without an owner, and still leaves us unable to serve.

    Nothing depends on such a claim yet, so to lose it in a crash is like losing its packet. The claim that
    completes the coverage is saved durably, and with it all others. Otherwise a new cluster of n nodes would
    need n² fsyncs of n lines each.
    """
    assigned = context.view.assigned_bits
    had_no_owner = not won & assigned
    leaves_gaps = won | assigned != ALL_SLOTS
    return context.settings.require_full_coverage and had_no_owner and leaves_gaps


def _may_fsync_release_later(context: Context, claimant: Node, won: int) -> bool:
    """Whether a claim only ends key-by-key moves out of our shard, and a power failure may undo that.

    How it arises: a tool moves thousands of slots, and waits for the source after each.
    Why it matters: a durable save takes longer than all other steps of such a move.
    The rule: the fsync may wait if the target outranks us, and our data reaches the disk only in snapshots.
    As in Redis, a primary still writes the file before it replies (see nodes_file_saves.py).
    Why it is safe: nodes.conf is durable before the next snapshot is, and before we take another epoch. So a
    power failure returns us to a time when we still had the slots and their keys, with a claim that the
    target beats.
    """
    view = context.view
    source = context.myself.shard_primary
    if context.settings.has_aof or context.is_durable or claimant.is_in_shard_of(source):
        return False
    if claimant.config_epoch <= source.config_epoch or not source.slot_bits & ~won:
        return False
    return all(
        view.migrating.get(slot) is claimant and not context.dataset.count_keys_in_slot(slot)
        for slot in slots_of(won)
    )


def correct_claim(context: Context, link: Link | None, header: Header, outdated: int) -> None:
    """Send an UPDATE to a node that claims a slot whose owner has a greater epoch.

    A primary that was failed over returns with its old claim. Without an UPDATE, it would find out only when
    the new owner pings it. It gets one for each owner, or it would serve the other slots until its next ping.
    Our own replica gets one whatever the epochs, because it shows our epoch with slots that we gave away.
    """
    outdated &= ~context.view.unclaimed_bits
    if not outdated or link is None:
        return
    is_own_replica = header.replica_of == context.myself.id
    for owner in context.view.nodes.values():
        is_news = (is_own_replica or owner.config_epoch > header.config_epoch) and owner.id != header.sender
        if is_news and owner.slot_bits & outdated:
            context.send_update(link, owner)


def receive_update(context: SlotContext, sender: Node, message: Update) -> None:
    """Handle an UPDATE: a third node reports an owner's newer claim.

    How it arises: we have never met that owner, because one of us joined while the other was down. Gossip
    introduces it only later, and never if another node has taken its address.
    Why it matters: without its claim, we would confirm the primary that it has replaced, or serve as that
    primary. The owner's return discards those writes.
    The rule: a claim introduces its owner, unless it is outdated or the owner was forgotten.
    """
    node = context.view.nodes.get(message.node)
    if node is None and not _is_outdated(context, message):
        node = gossip.add_by_id(context, message.node, sender, is_replica=False)
    if node is None:
        return
    if context.manual.is_forced or not handoffs.has_missed_import(context.view, node, message.slots):
        _accept_indirect_claim(context, node, message.config_epoch, message.slots)


def receive_claims(context: SlotContext, sender: Node, payload: bytes) -> None:
    """Handle the claims that are sent to a new voter like UPDATEs, unless the message is malformed."""
    try:
        updates = _parse_newer_claims(context, payload)
    except (MalformedPacket, ValueError):
        return
    for update in updates:
        if not _is_outdated(context, update):
            receive_update(context, sender, update)


def _parse_newer_claims(context: Context, payload: bytes) -> list[Update]:
    """Parse the claims that may be news. A candidate gets all claims from each voter, and knows most."""
    unclaimed = context.view.unclaimed_bits
    updates = []
    for line in payload.decode("ascii").splitlines():
        owner_id, epoch, ranges = line.split()
        owner = context.view.nodes.get(owner_id)
        is_newer = owner is None or owner.config_epoch < int(epoch)
        if is_newer or (unclaimed and unclaimed & parse_ranges(ranges)):
            slots = bits_to_bitmap(parse_ranges(ranges))
            updates.append(Update(context.header(), parse_number(epoch), node_id(owner_id.encode()), slots))
    return updates


def _is_outdated(context: Context, message: Update) -> bool:
    """Whether each slot in an UPDATE is claimed by an owner whose config epoch is at least as great."""
    slots = bitmap_to_bits(message.slots)
    if slots & context.view.unclaimed_bits:
        return False
    for owner in context.view.nodes.values():
        if owner.config_epoch >= message.config_epoch:
            slots = without(slots, owner.slot_bits)
    return not slots


def _accept_indirect_claim(context: SlotContext, node: Node, config_epoch: int, slots: bytes) -> None:
    """Apply a claim made on behalf of `node`, unless we know a newer epoch. It is never about ourselves.

    How it arises: a target takes many slots in one epoch. A replica of the source misses some, and returns
    while the target is down. It sees only that its primary has dropped them.
    Why it matters: it would take those slots over without their keys, or get no votes because of them.
    The rule: a claim with the known epoch wins the slots that other nodes have dropped, and changes nothing
    else. Such claims precede each vote (see voters/absent_owners.py).
    """
    if node.is_myself or node.handshake or node.config_epoch > config_epoch:
        return
    claimed = bitmap_to_bits(slots)
    if node.config_epoch < config_epoch:
        if node.is_replica:
            _record_promotion(context, node, config_epoch, slots)
        node.config_epoch = config_epoch
        epochs.observe(context, config_epoch)
        context.changed()
        context.persist(fsync=True)
        mark_unclaimed(context, node, claimed)
    elif node.is_primary:
        claimed = without(claimed & context.view.unclaimed_bits, node.slot_bits)
    else:
        return
    if claimed & ~node.slot_bits:
        claim_order.record_relayed_claim(context, node, config_epoch)
    _resolve_claim(context, node, config_epoch, claimed)


# The roles of other nodes


def predates_promotion(context: Context, sender: Node, header: Header, link: Link) -> bool:
    """Whether a primary sent this packet while it was still a replica.

    How it arises: packets are ordered only within a link. After a pause, a node may read a new primary's
    claim on one link before its older packets on the other. After a partition, it may hear of the claim from
    a third node first.
    Why it matters: the node would demote the primary and unassign its slots. It would refuse clients, and as
    a replica it would have no primary to replace.
    The rule: a demotion with an older config epoch counts only if it was certainly sent after the claim.
    Why it ends: we ask the sender, and a real demotion is in its answer too.
    """
    return (
        header.replica_of is not None
        and header.config_epoch < sender.config_epoch
        and bool(sender.slot_bits & bitmap_to_bits(header.slots))
        and claim_order.may_be_stale(context, sender, link)
    )


def receive_role(context: SlotContext, sender: Node, header: Header, shard_id: str | None) -> None:
    """Accept the role that a node reports for itself.

    When a primary becomes a replica, the same packet carries the slots of its new primary. Applying that
    claim first means that the slots are never without an owner.
    """
    if header.replica_of is None:
        if not sender.is_primary:
            # After a reset, Redis keeps its shard ID, but Shoal takes a new one.
            if sender.primary is context.myself and sender.runs_shoal and shard_id == sender.shard_id:
                context.view.promoted_replicas |= {sender.id}
            # As a replica it announced its primary's epoch. After a reset, its own may be lower.
            sender.config_epoch = header.config_epoch
            _record_promotion(context, sender, header.config_epoch, header.slots, shard_id)
            context.changed()
            context.persist()
        return
    primary = context.view.nodes.get(header.replica_of)
    if sender.is_primary:
        if primary is not None:
            _accept_indirect_claim(context, primary, header.config_epoch, header.slots)
        context.view.unassign(sender.slot_bits)
        context.view.promoted_replicas -= {sender.id}
        sender.is_primary = False
        sender.is_replica = True
        sender.migrate_to = False
        context.changed()
        context.persist()
    if primary is not None and primary is not sender and sender.primary is not primary:
        context.view.make_replica(sender, primary)
        # If we have missed that the primary changed shards, slots stay open towards its old one.
        is_shard_current = shard_id in (None, primary.shard_id) or primary.has_made_up_shard
        if primary.is_primary and is_shard_current:
            open_slots.follow_failover(context, primary)
        context.changed()
        context.persist(fsync=primary.is_myself)  # after an empty restart, we must know whom to wait for
    if primary is not None and primary.is_primary:
        open_slots.correct_marks_of_replica(context, sender, primary)


def _record_promotion(
    context: Context, node: Node, config_epoch: int, slots: bytes, shard_id: str | None = None
) -> None:
    """Record that a replica became a primary. Open slots follow it only if it took over its shard.

    How it arises: CLUSTER RESET also makes a primary of a replica, and deletes its data. By the time we
    notice, an epoch collision may have given it a newer epoch, just as an election would.
    Why it matters: ASK would send clients to a node that lacks the migrated keys.
    The rule: a successor claims slots of its shard. If the shard has none yet, a successor has a newer epoch
    or some slot, and announces no other shard id.
    """
    predecessor = node.primary
    claimed = bitmap_to_bits(slots)
    context.view.make_primary(node)
    failure_detection.clear_after_promotion(context, node)
    shard_slots = 0
    for other in context.view.nodes.values():
        if other is predecessor or other.is_in_shard_of(node):
            shard_slots |= other.slot_bits
    if shard_slots:
        took_over = bool(claimed & shard_slots)
    else:
        is_newer = predecessor is None or config_epoch > predecessor.config_epoch
        took_over = (is_newer or bool(claimed)) and shard_id in (None, node.shard_id)
    if took_over:
        open_slots.follow_failover(context, node, predecessor)
        if predecessor is context.myself:
            # Take no new epoch while our successor's claim spreads, or we would win the slots back.
            context.yields_until_ms = context.now_ms + context.settings.node_timeout_ms


# Startup


def reconcile_with_dataset(context: Context, slots: Iterable[int]) -> None:
    """Reconcile slot ownership with the keys loaded at startup.

    How it arises: the data files and nodes.conf come from different directories or different backups.
    Why it matters: clients cannot reach keys in a slot that is unassigned or belongs to another node.
    The rule: we take an unassigned slot, and mark another node's slot as importing. Its keys are then
    reachable with ASKING, `shoal check` reports it, and an operator can move or delete them. A replica does
    nothing, because its primary decides what it holds.

    Source: what redis-server does after loading ("I have keys for slot").
    """
    view = context.view
    changed = False
    if context.myself.is_replica:
        return
    hidden = handoffs.hidden_slots(view)
    for slot in slots:
        owner = view.slot_owner[slot]
        if owner is context.myself or slot in view.importing or hidden >> slot & 1:
            continue
        changed = True
        if owner is None:
            context.log(
                Level.WARNING, f"I have keys for unassigned slot {slot}. Taking responsibility for it."
            )
            view.assign(1 << slot, context.myself)
        else:
            context.log(
                Level.WARNING,
                f"I have keys for slot {slot}, but the slot is assigned to another node."
                " Setting it to importing state.",
            )
            view.mark_importing(slot, owner)
    if changed:
        context.changed(announce=True)
        context.persist(fsync=True)
