"""Durable mode: the nodes that belong to this shard, and so may hold its confirmed writes.

They are not always its members, which count for quorums, and are listed in the markers of the replication
stream. A new replica is in the shard before it becomes a member.
"""

from __future__ import annotations

from shoal.cluster import exchange
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import Shard
from shoal.cluster.state.term_state import TermState
from shoal.cluster.state.view import ClusterView


def update(context: Context, state: TermState) -> None:
    """Recompute which nodes belong to the shard, and which are retired.

    The save is durable, because a node that restarts without data must know whom to ask.
    """
    view = context.view
    shard = Shard.of(context.view, context.myself).nodes
    retired = frozenset(node.id for node in shard if _is_retired(view, state, node))
    nodes = frozenset(node.id for node in shard) - retired
    if (nodes, retired) != (state.nodes, view.retired):
        state.nodes = nodes
        view.retired = retired
        context.persist(fsync=True)
    for node in state.statuses.keys() - nodes:
        del state.statuses[node]


def _is_retired(view: ClusterView, state: TermState, node: Node) -> bool:
    """Whether a failed node no longer counts as a node of the shard.

    How it arises: a node is lost for good and replaced, but nobody forgets it. Later all nodes lose power.
    Why it matters: no node is complete then, so the shard waits for all its nodes. The members in our files
    are not enough for that, because the files may have lost the marker that added another.
    The rule: a node that knows the current members retires the failed nodes that are not among them, and
    saves that. It takes one back, and saves that too, before the node can become a member again.
    A node without a marker has learned nothing new about the members, so it keeps what it has saved.
    """
    marker = state.marker
    if not node.fail:
        return False
    if marker is None:
        return node.id in view.retired
    if node.id in marker.ids:
        return False
    return node.id in view.retired or not (state.is_recovering or node.failure.is_in_restart_grace)


def nodes_in_shard(view: ClusterView, state: TermState) -> frozenset[str]:
    """Return the IDs of the shard's nodes.

    A node is in the shard if we or a reachable node think so. We may not have heard of a new one yet.
    """
    nodes = state.nodes
    for node_id, status in state.statuses.items():
        if not status.nodes <= nodes and is_reachable(view, node_id):
            nodes |= status.nodes
    return nodes


def is_reachable(view: ClusterView, node_id: str) -> bool:
    return node_id in view.nodes and not view.nodes[node_id].is_failing


def is_active(context: Context, node_id: str) -> bool:
    """Whether a node is not failing, or has answered one of our last few polls.

    A primary that is back stays marked FAIL for a while, and competes all the same.
    """
    node = context.view.nodes.get(node_id)
    if node is None or not node.is_failing:
        return node is not None
    return (
        not node.connection.is_refused
        and context.now_ms < node.contact.data_received_ms + exchange.retry_ms(context)
    )
