"""Keeps a promoted or restarted primary from deleting the last copy of a slot because of an outdated handoff.

How it arises: a replica misses the end of a migration, or cannot save it. It takes over before it has synced.
Why it matters: its shard may have got the slots since, so that the hidden keys exist nowhere else.
The rule: at the promotion, the slots that nobody claims leave their handoffs, and their keys become stray
keys. In an election, the voters would tell us of a missed import. Without one, we delete only what the other
shard of the migration has claimed since our start. The change is saved together with the promotion.

Even that claim may be outdated, or an operator may have forced it. We cannot tell that from an unfinished
import, whose values may be truncated and must not be served. So a handoff that may be outdated is *doubted*:
- A replica doubts its handoffs after a restart or a change of its primary, until that sends them again. It
  also does if it takes over without a vote while it is out of sync.
- A promoted replica doubts those that may be older than an earlier promotion in its shard.
- A restarted primary doubts those of Redis and Valkey, which its data files can bring back.
- A primary doubts an accepted import if it restarts in a shard with other nodes, or if the slots have
  returned to the source. A successor may have finished it.

A primary writes the keys of a doubted handoff into a kept copy before it deletes them. The doubt is in
nodes.conf, so a restart begins the copy again. The replication stream cannot carry it, so the primary
*withholds* the handoff there. The keys become stray keys if the copy fails, or if a failover interrupts it.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.handoff_state import DELETING, FOREIGN_PEER, Handoff, Stage, format_ranges
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import peer_shard
from shoal.cluster.state.view import ClusterView


def spare_unclaimed(context: SlotContext) -> None:
    """Keep the hidden keys of slots that have no owner, or that their owner has stopped claiming."""
    view = context.view
    for handoff in list(view.handoffs.values()):
        _spare(context, handoff, view.unclaimed_bits | ~view.assigned_bits)


def spare_unconfirmed(context: SlotContext) -> None:
    """Keep the hidden keys of slots that the migration's other shard has not claimed since our start.

    A third shard may have got them by force. If the other shard is unknown, as with Redis, any claim counts.
    """
    view = context.view
    for handoff in list(view.handoffs.values()):
        confirmed = 0
        for node in peer_shard(view, handoff).nodes or view.others():
            if node.contact.data_received_ms:
                confirmed |= node.slot_bits
        _spare(context, handoff, ~confirmed)


def doubt_unless_in_sync(context: SlotContext, primary: Node) -> None:
    """Have the keys of the remaining handoffs saved aside, if we may have missed our primary's last steps."""
    # After this long, the others may have marked us FAIL and gone on, even if no ping of ours has timed out.
    is_silent = context.now_ms - primary.contact.data_received_ms > context.settings.node_timeout_ms
    if is_silent or primary.has_timed_out or not context.is_in_sync:
        context.view.doubt(context.view.handoffs.values())


def inherit_doubts(context: SlotContext, primary: Node) -> None:
    """Doubt the handoffs that the primary whom we replace may have doubted. It does not tell us which.

    A greater epoch than the grant's may be from a promotion. A handoff that deletes keys needs no doubt,
    because the primary would have withheld it.
    """
    view = context.view
    for handoff in view.handoffs.values():
        if primary.config_epoch > handoff.epoch and handoff.stage not in DELETING:
            view.doubt([handoff])


def doubt_after_restart(view: ClusterView) -> None:
    """Doubt the saved handoffs that another node of our shard may have finished."""
    me = view.myself
    may_have_successor = any(node.is_in_shard_of(me) for node in view.others())
    for handoff in view.handoffs.values():
        may_be_claimed = handoff.stage is Stage.ACCEPTED and may_have_successor
        if me.is_replica or handoff.peer == FOREIGN_PEER or may_be_claimed:
            view.doubt([handoff])


def _spare(context: SlotContext, handoff: Handoff, slots: int) -> None:
    """Take these slots out of a handoff, if it would delete their keys."""
    spared = slots & handoff.slots & handoffs.hidden_slots(context.view)
    if handoff.stage not in DELETING or not spared:
        return
    context.log(Level.WARNING, strays_warning(spared))
    handoffs.remove_slots(context, handoff, spared)


def strays_warning(slots: int) -> str:
    """Return the log line for slots that leave a handoff with their keys."""
    return (
        f"Keeping any keys of the slots {format_ranges(slots)} as stray keys, because their owner may lack"
        " them. They are from a slot migration, and may be incomplete or outdated."
    )
