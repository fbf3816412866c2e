"""A node that was forgotten comes back.

How it arises: a node is down for so long that a spare replaces it. Then it starts with its files.
Why it matters: a slow restart must not need an operator. But the node has missed writes. In durable mode its
old marker may say that it is a takeover quorum alone, and as a primary it claims slots that have moved on.
The rule: a member answers the notice of a node that it does not know with UNKNOWN, and with an UPDATE if the
claim is outdated. A node without slots that hears this from all working owners of slots asks to return. The
members add it once their ban has ended. The cluster record bars it until it has synced. Without that record,
the node itself stops vouching for its data.

A primary whose slots have all gone to other shards still has their keys, in open slots. Those would stop
every change of the layout, and `shoal fix` would bring deleted keys back. If a replica has taken over, the
node follows that, also before it is forgotten. Without such proof the keys may be the only copies, so it
keeps them and stays out.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header
from shoal.cluster.layout import specs
from shoal.cluster.membership import exchange, gossip
from shoal.cluster.slot_owners import ownership
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.shards import successor_of
from shoal.cluster.state.spec import RETURNING, UNKNOWN
from shoal.cluster.state.view import Link, Node
from shoal.cluster.voters import keepers

NEWS_MS = 3 * exchange.REPEAT_MS
"""How long an answer counts."""


def may_return(context: Context, header: Header, kind: int) -> bool:
    return kind == RETURNING and not gossip.is_forgotten(context, header.sender)


def turn_away(context: Context, header: Header, link: Link) -> None:
    if header.replica_of is None:
        ownership.send_update(context, link, header, bitmap_to_bits(header.slots))
    specs.send(context, header.sender, link, UNKNOWN)


def on_turned_away(context: Context, sender: Node, shard_id: str) -> None:
    """Pings tell no shard id to a stranger. A primary needs it, if its successor is new in the shard."""
    context.controller.unknown_to[sender.id] = context.now_ms
    if shard_id and context.myself.is_primary:
        sender.shard_id, sender.has_made_up_shard = shard_id, False


def has_forgotten_us(context: Context, node: Node) -> bool:
    heard_ms = context.controller.unknown_to.get(node.id)
    is_recent = heard_ms is not None and context.now_ms < heard_ms + NEWS_MS
    return is_recent and node.inbound_link not in context.view.links


def is_forgotten(context: Context) -> bool:
    if not context.controller.unknown_to:
        return False
    owners = [n for n in context.view.others() if n.owns_slots and n.is_working and not n.has_old_files]
    return bool(owners) and all(has_forgotten_us(context, node) for node in owners)


def advance(context: Context) -> None:
    """Runs in each sweep. The node is complete again once it catches up with its primary (see terms.py)."""
    state = context.controller
    was_returning = state.is_returning
    if has_lost_slots_open(context):
        _close_lost_slots(context)
    has_slots = context.myself.slot_count or has_lost_slots_open(context)
    state.is_returning = is_forgotten(context) and not has_slots
    if state.is_returning and not was_returning and context.terms and not keepers.is_in_force(context.view):
        context.terms.complete_at = context.terms.won = None
    state.unknown_to = {node: at for node, at in state.unknown_to.items() if context.now_ms < at + NEWS_MS}


def has_lost_slots_open(context: Context) -> bool:
    return context.myself.is_primary and not context.myself.slot_count and bool(context.view.importing)


def _close_lost_slots(context: Context) -> None:
    """A node that is still a member may have opened its slots for a tool, so being empty is no reason."""
    me = context.myself
    if context.health is not Health.OK:
        return  # it may not have loaded their keys yet
    successor = successor_of(context.view, me)
    if successor is not None or (context.dataset.is_empty() and is_forgotten(context)):
        context.view.close_all_slots()
        context.persist()
    if successor is not None:
        ownership.become_replica(context, successor)
