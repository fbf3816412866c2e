"""Changes this node's role, and finds the primary to follow when no loss of slots shows which it is."""

from __future__ import annotations

from shoal.cluster.effects import BecomePrimary, Level, ResetDataset
from shoal.cluster.health import abandoned_copy, data_age
from shoal.cluster.membership import feigning, gossip, links
from shoal.cluster.slot_owners import handoffs, open_slots
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.context import Context, Election
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.node import Node
from shoal.cluster.state.shard_records import Tenure
from shoal.cluster.state.shards import successor_of
from shoal.cluster.state.stop_records import Restart


def become_replica(context: SlotContext, primary: Node) -> None:
    """Start replicating from `primary`, and end any manual failover.

    Within a shard, the dataset and its open slots stay valid. After a move to another shard, we have no
    usable data until the first full sync.
    """
    me = context.myself
    view = context.view
    if me.is_primary:
        if primary.is_in_shard_of(me):
            abandoned_copy.record_replacement(context)
        view.unassign(me.slot_bits)
        me.migrate_to = False
        data_age.mark_outdated(context)
    for slot in slots_of(context.kept_bits & view.importing_bits):
        view.mark_importing(slot, None)  # our new primary does not know these marks, and would never end them
    context.kept_bits = 0
    view.promoted_replicas = frozenset()
    if not primary.is_in_shard_of(me):
        abandoned_copy.report(context)
        context.left_shard_with_primary = context.is_in_sync and me.shard_primary.is_replica
        view.close_all_slots()
        handoffs.drop_all(context)
        context.has_shard_data = False
        view.awaits_copy = True
        view.former_shard_ids = frozenset()
        context.offset = 0
        context.persist(fsync=True)  # first, or we could restart as a primary with that shard's keys
    elif view.refuses_psync and context.startup.restart is not Restart.CLEAN:
        context.has_shard_data = False  # we restarted empty
        view.awaits_copy = True
    view.make_replica(me, primary)
    view.doubt(view.handoffs.values())  # the new primary may have ended them
    feigning.stop(context)
    context.election = Election()
    context.tenure = Tenure()
    gossip.adopt_shard_id(context)
    links.follow(context, primary)
    context.changed(announce=True)
    context.persist(fsync=True)
    context.end_manual_failover()


def become_primary(context: Context, *, has_all_writes: bool = False, may_undo: bool = False) -> None:
    """Stop replicating. The caller assigns the slots and the epoch."""
    assert context.myself.is_replica, "only a replica is promoted"
    context.view.make_primary(context.myself)
    context.view.awaits_copy = False
    context.tenure = Tenure()
    abandoned_copy.end_divergence(context)
    context.yields_until_ms = 0
    context.primary_link_up = False
    context.primary_last_seen_ms = None
    context.missed_import.may_lack_keys = False
    context.missed_import.catch_up_offset = None
    context.emit(BecomePrimary(has_all_writes, may_undo))
    context.changed(announce=True)
    context.persist(fsync=True)
    context.end_manual_failover()


def leave_shard(context: SlotContext) -> None:
    """Become an empty primary. The caller makes sure that a primary has no keys, and takes its slots."""
    me = context.myself
    view = context.view
    abandoned_copy.report(context)
    handoffs.drop_all(context)
    if any(node.is_in_shard_of(me) for node in view.others()):
        me.shard_id = context.random_id()  # it lacks its old shard's data
    context.data_shard = ""
    view.former_shard_ids = frozenset()
    view.promoted_replicas = frozenset()
    if me.is_replica:
        become_primary(context)
        context.emit(ResetDataset())
    context.end_manual_failover()
    context.election = Election()
    view.close_all_slots()
    context.imported_bits.clear()


def may_change_shard(context: Context) -> bool:
    """Whether the nodes of a drained shard follow its slots. With a layout, they stay empty, as spares."""
    return context.settings.allow_replica_migration and not context.settings.runs_layout_controller


def follow_new_owner(context: SlotContext, primary: Node) -> None:
    context.log(
        Level.NOTICE, f"Configuration change detected. Reconfiguring myself as a replica of {primary.id}"
    )
    become_replica(context, primary)


def next_primary(context: Context) -> Node | None:
    """Return the node to follow because our primary has changed its role or its shard, if it has.

    A cluster has no chained replication, so a primary that became a replica passes us on to its own.
    One that leads another shard stays our primary, but we must join that shard as a node without its data.
    """
    primary = context.myself.shard_primary
    if gossip.has_primary_moved(context):
        return primary
    leader = primary.primary if primary.is_replica else None
    return leader if leader is not None and leader.is_primary and not leader.is_myself else None


def follow_successor(context: SlotContext) -> None:
    """Follow the winner of a failover during our shard's first import. No loss of slots shows that one.

    A replica leaves the decision to its primary, unless that has failed. A durable primary goes by the term
    instead (see terms.py). One node may have the greater epoch and another the greater term, and if both
    counted, the two would follow each other for ever.

    A drained source may have seen a claim that the winner has missed. It follows too, because it has no copy.
    """
    former = context.myself.shard_primary
    may_be_replaced = former.fail or (former.is_myself and context.view.handoffs and not context.is_durable)
    has_nothing = not former.slot_count or context.view.awaits_copy
    if may_be_replaced and has_nothing and not open_slots.holds_keys_of_others(context, 0):
        successor = successor_of(context.view, context.myself)
        if successor is not None:
            become_replica(context, successor)


def follow_promoted_replica(context: SlotContext) -> None:
    """Follow our replica if it has won an election, and our last slots have gone to another shard.

    How it arises: a primary hands its last slots over, and imports another key by key. A failover ends then.
    Why it matters: no loss of slots to the winner shows that failover. Both nodes would serve the imported
    keys, so a write to one of them would be lost.
    The rule: a primary without slots follows a replica that it has seen take over, whatever keys it holds.
    """
    me = context.myself
    if me.is_replica or me.slot_count or context.is_durable:  # a durable primary goes by the term
        return
    successor = successor_of(context.view, me)
    if successor is not None and successor.id in context.view.promoted_replicas:
        follow_new_owner(context, successor)


def recognize_successor(context: SlotContext, sender: Node, shard_id: str | None) -> None:
    """Follow a primary that turns out to be our shard's only after it has taken the slots.

    How it arises: a replica joins our shard and takes over while we are down. Its claim reaches us before its
    shard id, so the slots seem to have moved to another shard without their keys.
    Why it matters: we would keep our outdated keys for ever, and a repair would merge them back.
    The rule: once our primary has no slots, we follow a newer owner that announces our shard id. That holds
    whatever role we take our primary to have, so no error about it can leave us behind.
    In a durable shard's first import, a replica follows the elected successor whose term it has promised.
    That node has no slots yet, and claims none until a replica has confirmed them.
    """
    view = context.view
    former = context.myself.shard_primary
    is_replaced = not former.slot_count and sender.config_epoch > former.config_epoch
    if not is_replaced or shard_id != context.myself.shard_id:
        return
    is_importing_replica = context.myself.is_replica and handoffs.slots_in_stages(view, Stage.ACCEPTED)
    has_our_promise = context.is_durable and sender.is_primary and view.promised_term.node == sender.id
    if sender.owns_slots or (is_importing_replica and has_our_promise):
        follow_new_owner(context, sender)
        open_slots.update_marks(context, sender, sender.slot_bits)
