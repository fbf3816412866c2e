"""Durable mode: puts a shard's terms and members into the fencing table of a self-managing cluster.

A candidate adds its term. A leader adds the position of each marker in its replication stream that begins a
term or changes the members. A node that has missed that marker then cannot take over with the old members,
so the shard can replace a lost member without a write quorum. See docs/internals/fencing.md.
"""

from __future__ import annotations

from shoal.cluster.durable import shard_nodes
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.context import Context
from shoal.cluster.state.fencing_table import FencingTable, ShardEntry
from shoal.cluster.state.markers import Marker
from shoal.cluster.state.term_state import TermState
from shoal.cluster.voters import fencing


def on_marker_replicated(context: Context, marker: Marker) -> None:
    """Remember a marker that has enough copies to go into the fencing table."""
    if context.durable_state is not None:
        context.durable_state.replicated_marker = marker


def needs_entry(context: Context, state: TermState) -> bool:
    """Whether this shard's terms belong in the fencing table. Those of a spare do not.

    Each spare is a shard of its own, which nobody else could lead.
    """
    if state.shard in context.view.fencing_table.shards or len(state.nodes) > 1:
        return True
    return state.marker is not None and state.marker.ids != {context.myself.id}


def update_entry(context: SlotContext, state: TermState) -> None:
    """Put our promised term, and the leader's latest members, into the fencing table.

    Promises are added even without acceptors, because the first ones must learn of all terms.
    """
    view = context.view
    marker = state.replicated_marker
    if view.promised_term > view.fencing_table.entry(state.shard).term:
        fencing.add(context, FencingTable({state.shard: ShardEntry(view.promised_term)}))
    if marker is not None and marker != state.agreed_marker and marker.term == state.leading:
        members = marker.ids & shard_nodes.nodes_in_shard(view, state)
        update = FencingTable({state.shard: ShardEntry(marker.term, marker.position, members)})
        if fencing.agree(context, update) and view.fencing_table.entry(state.shard).term == marker.term:
            state.agreed_marker = marker if fencing.is_in_force(view) else None


def is_term_agreed(context: SlotContext, state: TermState) -> bool:
    """Propose our term for the fencing table, and return whether a quorum has saved it.

    TAKEOVER needs no quorum. A spare reads the fencing table, because its files may be old.
    """
    if state.force_at_ms:
        return True
    if not needs_entry(context, state):
        return fencing.is_majority_where(context.view, lambda node: node.is_myself or node.fencing_table)
    return fencing.agree(context, FencingTable({state.shard: ShardEntry(context.view.promised_term)}))


def drop_stale_members(context: SlotContext) -> None:
    """Remove obsolete members from the fencing table. Runs periodically.

    A fenced node needs an answer from each listed member before it leads. No shard must wait for us once we
    have left it, nor for the members from before durable mode was turned off.
    """
    me = context.myself
    view = context.view
    for shard, entry in view.fencing_table.shards.items():
        if shard != me.shard_id and me.id in entry.members:
            fencing.add(context, FencingTable({shard: entry._replace(members=entry.members - {me.id})}))
        elif shard == me.shard_id and not context.is_durable and me.owns_slots and view.state_ok:
            fencing.add(context, FencingTable({shard: entry._replace(members=frozenset())}))
