"""Lets a node rejoin a cluster that has forgotten it.

How it arises: a node is down for so long that a spare replaces it. Then it starts with its files.
Why it matters: a slow restart must not need an operator. But the node has missed writes. In durable mode its
stale membership may say that it can take over alone, and as a primary it claims slots that have moved on.
The rule: each link opens with a layout notice. A member rejects that of an unknown node with UNKNOWN_NODE,
and with an UPDATE if its claim is stale. A node without slots that all working slot owners reject asks to
rejoin. The members add it once their ban has ended. The fencing table fences it until it has synced. Without
that fencing table, the node fences itself, by marking its data as incomplete.

A primary whose slots have all gone to other shards still has their keys, in *orphaned slots* that it marks as
importing. Those would block every change of the layout, and `shoal fix` would bring deleted keys back. If a
replica has taken over, the node follows that successor, also before it is forgotten. If the members have a
record of its shard's drain, it deletes the keys (see drained_shards.py). Without either proof they may be the
only copies, so it keeps them and stays out, with its connected replicas.
"""

from __future__ import annotations

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Header
from shoal.cluster.layout import desired_states
from shoal.cluster.layout.context import LayoutContext
from shoal.cluster.layout.desired_states import REJOIN_REQUEST, UNKNOWN_NODE
from shoal.cluster.membership import forgetting
from shoal.cluster.slot_owners import drain_gossip, own_role, ownership
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.state.health import Health
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.shards import successor_of
from shoal.cluster.voters import fencing

REJECTION_TTL_RETRIES = 3
"""How many retries of our layout notice a rejection counts for."""


# On a member


def may_rejoin(context: LayoutContext, header: Header, kind: int) -> bool:
    """Whether the sender of a notice asks to rejoin, and its `cluster-blacklist-ttl` has passed."""
    return kind == REJOIN_REQUEST and not forgetting.is_forgotten(context, header.sender)


def reject(context: LayoutContext, header: Header, link: Link) -> None:
    """Tell the sender that we do not know it, and what has become of its slots."""
    drain_gossip.send_ahead(context, None, link)
    if header.replica_of is None:
        ownership.correct_claim(context, link, header, bitmap_to_bits(header.slots))
    desired_states.send(context, header.sender, link, UNKNOWN_NODE)


# On the forgotten node


def on_rejected(context: LayoutContext, sender: Node, shard_id: str) -> None:
    """Record that a member does not know us, and learn its shard ID.

    Pings tell no shard ID to an unknown node. A primary needs it to recognize a successor that it never met
    as its replica.
    """
    context.controller.unknown_to[sender.id] = context.now_ms
    if context.myself.is_primary:
        sender.shard_id = shard_id
        sender.has_made_up_shard = False


def has_forgotten_us(context: LayoutContext, node: Node) -> bool:
    """Whether a node has recently rejected us, and has no link to us."""
    rejected_ms = context.controller.unknown_to.get(node.id)
    is_recent = rejected_ms is not None and _is_recent(context, rejected_ms)
    return is_recent and node.connection.inbound_link not in context.view.links


def _is_recent(context: LayoutContext, rejected_ms: int) -> bool:
    return context.now_ms < rejected_ms + REJECTION_TTL_RETRIES * exchange.retry_ms(context)


def is_forgotten(context: LayoutContext) -> bool:
    """Whether all working slot owners have forgotten this node. One that runs on stale files is ignored."""
    if not context.controller.unknown_to:
        return False
    owners = [
        node
        for node in context.view.others()
        if node.owns_slots and node.is_working and not node.claims.has_old_files
    ]
    return bool(owners) and all(has_forgotten_us(context, node) for node in owners)


def advance(context: LayoutContext) -> None:
    """Decide whether this node asks to rejoin: it must be forgotten, and rid of its slots."""
    state = context.controller
    if _has_orphaned_slots(context):
        _close_orphaned_slots(context)
    has_slots = context.myself.slot_count or _has_orphaned_slots(context)
    is_ready = is_forgotten(context) and not has_slots
    if is_ready and not state.is_rejoining:
        _fence_self(context)  # also if our primary is to bring us back in
    state.is_rejoining = is_ready and not _is_out_with_primary(context)
    state.unknown_to = {
        node_id: rejected_ms
        for node_id, rejected_ms in state.unknown_to.items()
        if _is_recent(context, rejected_ms)
    }


def why_still_out(context: LayoutContext) -> str:
    """Explain what keeps this forgotten node from rejoining, worded to follow its ID."""
    if context.myself.slot_count:
        return "was forgotten, and stays out while it claims slots"
    if _has_orphaned_slots(context):
        remedy = "send it FLUSHALL" if not context.is_durable else "restart it with an empty folder"
        return f"was forgotten, and stays out while it has keys. If they are outdated, {remedy}"
    if _is_out_with_primary(context):
        return "was forgotten, and stays out as long as its primary does"
    return "was forgotten, and returns after cluster-blacklist-ttl"


def _is_out_with_primary(context: LayoutContext) -> bool:
    """Whether this forgotten replica follows a running primary without slots that still knows it.

    That primary decides for both, because our gossip would bring it back in with any outdated keys.
    """
    primary = context.myself.primary
    if primary is None or primary.is_replica or primary.slot_count:
        return False
    return primary.is_working and not has_forgotten_us(context, primary)


def _fence_self(context: LayoutContext) -> None:
    """In durable mode without a fencing table, mark our data as incomplete until we have caught up.

    An incomplete node may lack confirmed writes, so it does not count for the quorum of a takeover.
    """
    if context.durable_state and not fencing.is_in_force(context.view):
        context.durable_state.complete_at = None
        context.durable_state.won = None


def _has_orphaned_slots(context: LayoutContext) -> bool:
    """Whether this primary owns no slot, but has some marked as importing."""
    return context.myself.is_primary and not context.myself.slot_count and bool(context.view.importing)


def _close_orphaned_slots(context: LayoutContext) -> None:
    """Close the orphaned slots if that loses nothing, and become a replica of our successor if we have one.

    Without a successor, having no keys is not enough: a tool may have just opened the slots on a member.
    """
    if context.health is not Health.OK:
        return  # we may not have loaded their keys yet
    successor = successor_of(context.view, context.myself)
    if successor is not None or (context.dataset.is_empty() and is_forgotten(context)):
        context.view.close_all_slots()
        context.persist()
    if successor is not None:
        own_role.become_replica(context, successor)
