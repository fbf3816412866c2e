"""A node deletes its keys if its shard has gone on without it, and has then given away all slots.

How it arises: a node is down while its shard's primary, or its own successor, is drained. On its return, its
slots belong to other shards. That looks just as if an operator had reassigned them by force, without keys.
Why it matters: after a forced repair, its keys may be the only copies. After a drain they are outdated, and
`shoal fix` would bring back deleted keys and popped jobs. The drained node may be gone by then.
The rule:
- A primary that gives up its last slot and has no keys left records that as a `Drain`.
  drain_gossip.py takes the record to all nodes.
- A node that has kept the keys of its last slots deletes them once it has a record about its own copy.
  It does not if an operator has since begun to move slots to it, because some keys would then be current.
- The drained primary may have lacked some of our writes, after a crash or the loss of its files. Unless the
  ancestry in the record rules that out, the server first saves the keys aside and reports them.
  A replica also waits for that before it follows its drained primary to another shard.
Why it ends: that node leaves the shard, or syncs with its primary.
"""

from __future__ import annotations

from shoal.cluster.effects import Level, PrepareDiscard, ResetDataset
from shoal.cluster.slot_owners import drain_gossip, handoffs, own_role
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.slots import SLOT_COUNT
from shoal.cluster.state.context import Context
from shoal.cluster.state.drain_records import ANCESTRY_SYNTAX, Drain
from shoal.cluster.state.handoff_state import Stage
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node

# The record


def record_own_drain(context: Context) -> None:
    """Tell the cluster that this primary has given away all its slots with their keys."""
    ancestry = context.dataset.ancestry()
    if not ANCESTRY_SYNTAX.fullmatch(ancestry):
        ancestry = ""  # a replication ID from a foreign file must not make nodes.conf unreadable
    drain_gossip.publish(context, Drain(context.myself.shard_id, context.myself.config_epoch, ancestry))


def record_inherited_drain(context: Context) -> None:
    """Record the drain if this primary has begun to delete its shard's copy of the last slots.

    It could not do so at the target's claim if it was a replica then, or had to save the keys aside first.
    """
    view = context.view
    me = context.myself
    if not me.is_primary or me.slot_count or view.keeps_lost_keys or view.importing:
        return
    is_trimming = all(handoff.stage is Stage.TRIMMING for handoff in view.handoffs.values())
    recorded = ((drain.shard_id, drain.config_epoch) for drain in view.drains)
    if view.handoffs and is_trimming and (me.shard_id, me.config_epoch) not in recorded:
        record_own_drain(context)


# The node that was away


def set_keeps_lost_keys(context: Context, *, keeps: bool) -> None:
    """Save whether all our keys are from before our shard lost its last slot."""
    if context.view.keeps_lost_keys != keeps:
        context.view.keeps_lost_keys = keeps
        context.persist(fsync=True)


def discard_if_outdated(context: SlotContext) -> None:
    """Delete the keys that we have kept, if a record shows that they are outdated. Runs after every event."""
    view = context.view
    me = context.myself
    if me.shard_primary.slot_count or context.primary_link_up or context.dataset.is_empty():
        set_keeps_lost_keys(context, keeps=False)
        return
    if handoffs.slots_in_stages(view, Stage.ARRIVING, Stage.ACCEPTED):
        return
    drain = _missed_drain(context)
    if drain is None:
        return
    if me.is_replica:
        handoffs.drop_all(context)  # or we would be elected to finish them, and offer our keys for a repair
    heir = _owner_of_our_keys(context) if own_role.may_change_shard(context) else None
    if me.is_replica and heir is None:
        return  # no repair takes keys from a replica
    if me.is_replica and heir is not None and _leads_earlier_shard(context, heir):
        own_role.follow_new_owner(context, heir)  # the sync compares our keys with that shard's
        return
    if not context.dataset.may_discard(drain):
        context.emit(PrepareDiscard(drain))
        return
    context.log(Level.NOTICE, "This node's shard was drained in its absence. Deleting its outdated keys.")
    context.record_own(Kind.ROLE, "deletes its outdated keys, because its shard was drained in its absence")
    set_keeps_lost_keys(context, keeps=False)
    if me.is_primary:
        context.emit(ResetDataset())
    own_role.leave_shard(context)
    context.changed(announce=True)
    if heir is not None:
        own_role.follow_new_owner(context, heir)


def follow_next_primary(context: SlotContext) -> None:
    """Follow our primary to where it has gone. After a drain, the full sync deletes our keys, so prepare."""
    leader = own_role.next_primary(context)
    if leader is None:
        return
    has_left = not leader.is_in_shard_of(context.myself)
    has_copy = not (_has_keys_of_earlier_shard(context) or context.dataset.is_empty())
    drain = _missed_drain(context) if has_left and has_copy else None
    if drain is None or context.dataset.may_discard(drain):
        own_role.become_replica(context, leader)
    else:
        context.emit(PrepareDiscard(drain))


def _has_keys_of_earlier_shard(context: Context) -> bool:
    """Whether we await our first sync in this shard, so that its drain does not concern our keys."""
    return context.view.awaits_copy and context.data_shard != context.myself.shard_id


def _leads_earlier_shard(context: Context, primary: Node) -> bool:
    """Whether our keys are from before we changed shards, and of this primary's shard."""
    is_its_data = bool(context.data_shard) and primary.shard_id == context.data_shard
    return is_its_data and _has_keys_of_earlier_shard(context)


def _missed_drain(context: Context) -> Drain | None:
    """Return a drain of our shard that is newer than our copy. Prefer one that had all our writes."""
    missed = sorted(drain for drain in context.view.drains if _is_newer_than_our_copy(context, drain))
    return next(filter(context.dataset.may_discard, missed), missed[0]) if missed else None


def _is_newer_than_our_copy(context: Context, drain: Drain) -> bool:
    me = context.myself
    if not drain_gossip.may_have_older_copy(context, me, drain):
        return False
    primary = me.shard_primary
    is_leading = primary.is_primary and primary.is_in_shard_of(me)  # or its epoch is not our shard's
    has_newer_primary = is_leading and primary.config_epoch > drain.config_epoch
    return not (has_newer_primary or drain_gossip.has_slots_again(drain, context.view.nodes.values()))


def _owner_of_our_keys(context: Context) -> Node | None:
    """Return a primary that now serves one of the slots in which we have keys."""
    slots = filter(context.dataset.count_keys_in_slot, range(SLOT_COUNT))
    return next(filter(None, (context.view.slot_owner[slot] for slot in slots)), None)
