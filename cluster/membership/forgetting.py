"""Removes a node from the cluster, as CLUSTER FORGET does, and spreads that through a ping extension."""

from __future__ import annotations

from shoal.cluster.bus.messages import ForgottenNode
from shoal.cluster.effects import Level
from shoal.cluster.membership import links
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node
from shoal.cluster.voters import fencing
from shoal.cluster.voters.context import VotersContext


def forget_node(context: VotersContext, node: Node, ttl_s: int) -> None:
    """Remove a node and ignore gossip about it for `ttl_s`.

    Otherwise, any peer that still knows the node would add it again.
    """
    if node.id in context.view.voters.ids:
        context.view.forgotten_voters |= {node.id}
    links.forget(context, node)
    context.view.forgotten_nodes.append(node)
    fencing.drop_member(context, node.id)
    context.view.forgotten_until_ms[node.id] = context.now_ms + ttl_s * 1000
    context.changed(announce=True)
    context.persist(fsync=True)


def is_forgotten(context: Context, node_id: str) -> bool:
    """Whether `node_id` was forgotten too recently to be added again by gossip."""
    until_ms = context.view.forgotten_until_ms.get(node_id)
    if until_ms is None:
        return False
    if context.now_ms < until_ms:
        return True
    del context.view.forgotten_until_ms[node_id]
    context.forgotten_sent_to.pop(node_id, None)
    return False


def take_unsent(context: Context, receiver: Node) -> list[ForgottenNode]:
    """Return the forgotten nodes that `receiver` has not been sent yet.

    Redis 7.2.0 crashes when asked to forget a node twice. So each peer gets an entry once, and again only if
    its gossip shows that it still knows the node.
    """
    unsent = []
    for node_id, until_ms in context.view.forgotten_until_ms.items():
        sent_to = context.forgotten_sent_to.setdefault(node_id, set())
        remaining_s = (until_ms - context.now_ms) // 1000
        if remaining_s > 0 and receiver.id not in sent_to:
            sent_to.add(receiver.id)
            unsent.append(ForgottenNode(node_id, remaining_s))
    return unsent


def receive(context: VotersContext, sender: Node, entries: tuple[ForgottenNode, ...]) -> None:
    """Forget the nodes that a peer's ping reports as forgotten."""
    for forgotten in entries:
        node = context.view.nodes.get(forgotten.node)
        if node is None or _must_not_forget(context, node):
            continue
        if _is_recorded_member(context, node):
            context.deferred_forgets[node] = context.now_ms + forgotten.ttl_seconds * 1000
        else:
            context.log(Level.NOTICE, f"Node {node.id} was forgotten by {sender.id}, forgetting it as well")
            forget_node(context, node, forgotten.ttl_seconds)


def apply_deferred(context: VotersContext) -> None:
    """Apply the gossip that has waited for a node's removal from the fencing table. Runs periodically."""
    for node, until_ms in list(context.deferred_forgets.items()):
        remaining_s = (until_ms - context.now_ms) // 1000
        is_known = context.view.nodes.get(node.id) is node
        if remaining_s < 0 or not is_known or _must_not_forget(context, node):
            del context.deferred_forgets[node]
        elif not _is_recorded_member(context, node):
            context.log(Level.NOTICE, f"Node {node.id} was forgotten by a peer, forgetting it as well")
            forget_node(context, node, remaining_s + 1)


def _is_recorded_member(context: Context, node: Node) -> bool:
    """Whether the fencing table lists `node` as a member of a durable shard.

    How it arises: a forgotten node returns and becomes a member again, while a peer still spreads its ban.
    Why it matters: it may have the only copy of a write, and its shard would stop waiting for it.
    The rule: gossip takes effect only once the table no longer lists the node. CLUSTER FORGET removes it from
    the table as well, and that removal has no effect on a later membership.
    """
    entries = context.view.fencing_table.shards.values()
    return any(node.id in entry.members for entry in entries) and fencing.is_in_force(context.view)


def _must_not_forget(context: Context, node: Node) -> bool:
    """Whether `node` is this one, our primary, or a live member of our durable shard.

    Another node's planner may take a member for lost that has just returned, and has confirmed writes.
    While we recover from a restart, our marker may be old or gone, so any node of the shard may be a member.
    """
    if node in (context.myself, context.myself.primary):
        return True
    state = context.durable_state
    if state is None or not fencing.is_in_force(context.view) or node.has_timed_out:
        return False
    if state.is_recovering and node.id in state.nodes:
        return True
    return state.marker is not None and node.id in state.marker.ids
