"""Who owns which slot: claims, news for the outdated, and what losing slots makes of us.

Every packet carries its sender's slots (a replica's its primary's) and config epoch: a claim. In a settled
cluster the claim equals what we hold already and is dismissed by comparing 2,048 bytes.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.cluster import epochs, gossip, links, manual_failover, open_slots
from shoal.cluster.context import Context, Election
from shoal.cluster.effects import BecomePrimary, Level
from shoal.cluster.messages import Header, Update
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.view import Link, Node


def receive_claim(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Weigh the slots a packet claims, and tell its sender if it is behind."""
    claimant = sender.shard_primary
    if context.imported_bits:
        open_slots.note_claims(context, sender, bitmap_to_bits(header.slots))
    if header.slots == claimant.bitmap and not claimant.slot_bits & context.view.unclaimed_bits:
        return
    claimed = bitmap_to_bits(header.slots)
    if sender.is_primary:
        _note_silence(context, sender, header.config_epoch, claimed, link)
        settle_claim(context, sender, header.config_epoch, claimed)
        if context.promoted_epoch > header.config_epoch and sender.slot_bits:
            _succeed(context, sender)
    inform_outdated(context, sender, header.config_epoch, claimed & ~sender.shard_primary.slot_bits)


def _succeed(context: Context, predecessor: Node) -> None:
    """Take the slots too that the primary we replaced had got shortly before.

    How it arises: a primary closes the import of a slot. Its replica is promoted before it has heard of
    that, and claims the slots that it knew.
    What goes wrong without the rule: the old primary has a slot left and stays one. Two primaries have the
    shard's data, and a tool that mends that may take the older values.
    The rule: a promoted replica takes over all slots of the primary it replaced.
    Why it ends: the old primary hears the claim, and follows. What it is given from then on has a greater
    epoch.
    """
    me = context.myself
    if me.is_primary and predecessor.is_in_shard_of(me):
        context.view.assign(predecessor.slot_bits, me)
        open_slots.drop_stale_marks(context)
        context.changed(news=True)
        context.persist(fsync=True)


def _note_silence(context: Context, owner: Node, config_epoch: int, claimed: int, link: Link) -> None:
    """Note which slots their owner announces no more: anybody's claim wins them, whatever its epoch.

    How it arises: two links join us to each node, its own and ours, and packets keep their order on each
    alone. One that was sent before a slot moved to `owner` may arrive after one that announced it.
    What goes wrong without the rule: the slot's old owner, or a replica of it that is being elected, gets
    the slot back, without its keys.
    The rule: silence counts on the link on which the owner last announced slots that were new to us.
    Why it ends: there are packets on both links all the time, and a link that is closed does not count.
    """
    view = context.view
    if claimed & ~owner.slot_bits:
        owner.claimed_on = link.id
    is_latest = owner.claimed_on == link.id or owner.claimed_on not in view.links
    if is_latest and config_epoch >= owner.config_epoch:
        _mark_unclaimed(context, owner, claimed)


def _mark_unclaimed(context: Context, owner: Node, claimed: int) -> None:
    dropped = owner.slot_bits & ~claimed & ~context.view.unclaimed_bits
    if dropped:
        context.view.unclaimed_bits |= dropped
        owner.dropped_claim_ms = context.now_ms


def settle_claim(context: Context, claimant: Node, config_epoch: int, claimed: int) -> None:
    """Bind to `claimant` the slots of a claim that prevail.

    How it arises: after a failover or a migration two nodes announce the same slot, the old owner because it
    has not heard, the new one because it was elected or told to.
    What goes wrong without the rule: nodes would follow whoever spoke last, and the slot's owner
    would flap with packet order.
    The rule: a claim wins a slot if nobody owns it, if its owner itself stopped announcing it, or if
    its config epoch is strictly greater than the owner's. A slot the claimant had and announces no more stays
    bound to it but counts as unclaimed: somebody must answer for it until another, or it again, claims it.
    Why it ends: an owner's epoch only grows, and no two primaries keep equal epochs (epochs.py).

    Source: Redis Cluster specification, "UPDATE messages" and "hash slots configuration propagation".
    """
    me = context.myself
    if claimant is me:
        return
    view = context.view
    view.unclaimed_bits &= ~(claimant.slot_bits & claimed)
    contested = claimed & ~claimant.slot_bits
    if not contested:
        return
    won = contested & (~view.assigned_bits | view.unclaimed_bits)
    for owner in view.nodes.values():
        if owner.slot_bits & contested and owner.config_epoch < config_epoch:
            won |= owner.slot_bits & contested
    won = open_slots.weigh_by_migration(context, claimant, contested, won)
    if won:
        _hand_over(context, claimant, won)


def _hand_over(context: Context, claimant: Node, won: int) -> None:
    """Rebind slots, then look at what that makes of us.

    With its last slot gone to one node, a shard has been failed over or moved away: its members follow
    the new owner. Unless they have keys of these slots, or of slots on their way here, that the new owner may
    lack: to follow it would be to delete them.

    If another node of the shard has slots, it is the primary to follow, even if a third node took the last
    slot. That is so when the source of a migration was replaced: its successor and the target share its
    slots, and either may be heard first.
    """
    me = context.myself
    shard_primary = me.shard_primary
    lost = shard_primary.slot_bits & won
    context.view.assign(won, claimant)
    open_slots.settle_marks(context, claimant, won)
    context.changed()
    context.persist(fsync=True)
    if not lost:
        return
    successor = None if shard_primary.slot_count else _successor(context, claimant)
    if successor is None:
        open_slots.keep_lost_keys(context, claimant, lost)
        if open_slots.holds_keys_of_others(context, lost):
            return
        moves_on = context.settings.allow_replica_migration or lost == claimant.slot_bits
        if shard_primary.slot_count or not moves_on:
            return
    primary = successor or claimant
    context.note(
        Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {primary.id}"
    )
    become_replica(context, primary)


def _successor(context: Context, claimant: Node) -> Node | None:
    """The primary of our shard, now that the one we know has no slot any more."""
    members = [
        node
        for node in context.view.nodes.values()
        if node.slot_count and node.is_in_shard_of(context.myself)
    ]
    return claimant if claimant in members else max(members, key=lambda node: node.config_epoch, default=None)


def inform_outdated(context: Context, sender: Node, config_epoch: int, outdated: int) -> None:
    """Send one UPDATE to a node that claims a slot somebody else holds with a greater epoch.

    A primary that was away while its replica took over comes back with its old claim. Its claim loses
    everywhere, but it would learn so only when the new owner happens to ping it; we need not wait. One
    owner per packet is enough: the corrected sender's next packet is weighed again.
    """
    outdated &= ~context.view.unclaimed_bits
    if not outdated or sender.link is None:
        return
    for owner in context.view.nodes.values():
        if owner is not sender and owner.slot_bits & outdated and owner.config_epoch > config_epoch:
            context.send(sender.link, Update(context.header(), owner.config_epoch, owner.id, owner.bitmap))
            return


def receive_update(context: Context, message: Update) -> None:
    """A third party tells of an owner whose epoch is beyond what we know of it."""
    node = context.view.nodes.get(message.node)
    if node is not None:
        accept_news_of(context, node, message.config_epoch, message.slots)


def accept_news_of(context: Context, node: Node, config_epoch: int, slots: bytes) -> None:
    """Believe a claim made on `node`'s behalf if it is newer than anything we know of the node.

    What is said about ourselves is not news: our role, slots and epoch are our own decisions.
    """
    if node.is_myself or node.handshake or node.config_epoch >= config_epoch:
        return
    if node.is_replica:
        _note_promotion(context, node, config_epoch, slots)
    node.config_epoch = config_epoch
    epochs.observe(context, config_epoch)
    context.changed()
    context.persist(fsync=True)
    claimed = bitmap_to_bits(slots)
    _mark_unclaimed(context, node, claimed)
    settle_claim(context, node, config_epoch, claimed)


# Roles


def receive_role(context: Context, sender: Node, header: Header) -> None:
    """A node's own word about being a primary or a replica is final.

    A primary that turned replica says in the same packet which slots its new primary owns. Weighing that
    before the old owner's slots are let go keeps them served without a gap.
    """
    if header.replica_of is None:
        if not sender.is_primary:
            _note_promotion(context, sender, header.config_epoch, header.slots)
            context.changed()
            context.persist()
        return
    primary = context.view.nodes.get(header.replica_of)
    if sender.is_primary:
        if primary is not None:
            accept_news_of(context, primary, header.config_epoch, header.slots)
        context.view.unassign(sender.slot_bits)
        sender.is_primary, sender.is_replica = False, True
        sender.migrate_to = False
        context.view.count_voters()
        context.changed()
        context.persist()
    if primary is not None and primary is not sender and sender.primary is not primary:
        context.view.make_replica(sender, primary)
        if primary.is_primary:
            open_slots.follow_failover(context, primary)
        context.changed()
        context.persist()


def _note_promotion(context: Context, node: Node, config_epoch: int, slots: bytes) -> None:
    """A replica is a primary now. Without slots or a newer epoch it was reset, and has replaced nobody."""
    predecessor = node.primary
    context.view.make_primary(node)
    if predecessor is None or config_epoch > predecessor.config_epoch or any(slots):
        open_slots.follow_failover(context, node, predecessor)


def follow_grandparent(context: Context) -> None:
    """If the primary we follow became a replica itself, follow whom it follows: chains do not replicate."""
    primary = context.myself.primary
    if primary is None or not primary.is_replica or primary.primary is None:
        return
    if primary.primary.is_primary and not primary.primary.is_myself:
        become_replica(context, primary.primary)


def become_replica(context: Context, primary: Node) -> None:
    """Follow `primary`; a manual failover is over.

    Within a shard the data stay what they are, and open slots are part of them. Of another shard we have
    nothing before its first copy has arrived.
    """
    me, view = context.myself, context.view
    if me.is_primary:
        view.unassign(me.slot_bits)
        me.migrate_to = False
    if not primary.is_in_shard_of(me):
        view.close_all_slots()
        context.has_copy = False
        context.offset = 0
    view.make_replica(me, primary)
    links.end_silence(context)
    context.election = Election()
    gossip.adopt_shard_id(context)
    links.follow(context, primary)
    context.changed(news=True)
    context.persist(fsync=True)
    manual_failover.end(context)


def become_primary(context: Context) -> None:
    """Stop following. Slots and epoch are the caller's business."""
    context.view.make_primary(context.myself)
    context.primary_link_up = False
    context.primary_last_seen_ms = None
    context.emit(BecomePrimary())
    context.changed(news=True)
    context.persist(fsync=True)
    manual_failover.end(context)


# At start


def answer_for_data(context: Context, slots: Iterable[int]) -> None:
    """At the start: make what we own and what we hold agree.

    How it arises: the data come from another folder, or an older copy of it, than nodes.conf does.
    What goes wrong without: keys that nobody can reach, in a slot that is nobody's or another's.
    The rule: a slot that is nobody's becomes ours. One that is another's is open for import: who asks for it
    with ASKING finds the keys, `check` tells of it, and an operator moves or drops them. A replica's data
    are its primary's affair.

    Source: what redis-server does after loading ("I have keys for slot").
    """
    view, changed = context.view, False
    if context.myself.is_replica:
        return
    for slot in slots:
        owner = view.slot_owner[slot]
        if owner is context.myself or slot in view.importing:
            continue
        changed = True
        if owner is None:
            context.note(
                Level.WARNING, f"I have keys for unassigned slot {slot}. Taking responsibility for it."
            )
            view.assign(1 << slot, context.myself)
        else:
            context.note(
                Level.WARNING,
                f"I have keys for slot {slot}, but the slot is assigned to another node."
                " Setting it to importing state.",
            )
            view.mark_importing(slot, owner)
    if changed:
        context.changed(news=True)
        context.persist(fsync=True)
