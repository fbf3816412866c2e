"""Durable mode: whether enough nodes have shown that this one has every confirmed write.

A node asks this before it proposes a term, and again before it wins it (see terms.py). A takeover quorum
overlaps with every write quorum. So if none of its nodes has a greater replication position than ours, we
lack no write. Both quorums count the members that are listed in the last marker of our replication stream.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from shoal.cluster.durable import shard_nodes
from shoal.cluster.health import cluster_state
from shoal.cluster.state.context import Context
from shoal.cluster.state.term_state import TermState
from shoal.cluster.voters import fencing


def is_reached(context: Context, state: TermState, others: AbstractSet[str]) -> bool:
    """Whether these nodes show that we have every confirmed write that still exists.

    A node that may have lost writes which it confirmed is no part of a takeover quorum until it has caught
    up. If there are too many such nodes, we need all nodes instead: any write that has survived
    is on one of them. That includes the nodes known only to a primary that is back but still marked FAIL.
    """
    me = context.myself.id
    marker = state.marker
    position = state.position
    behind = [
        node for node, status in state.statuses.items() if node in others and status.position <= position
    ]
    complete = {node for node in behind if state.statuses[node].is_complete}
    if state.is_complete:
        complete.add(me)
    is_enough = marker is not None and all(members.is_takeover_quorum(complete) for members in marker.members)
    is_doubtful = (
        _is_fenced(context, state) or _may_be_replaced(context, state) or _must_yield(context, state)
    )
    if is_enough and not is_doubtful:
        return True
    required = possible_holders(context, state).union(*(state.statuses[node].nodes for node in behind))
    return required <= {me, *behind} and not _may_have_unknown_replica(context, state)


def _may_have_unknown_replica(context: Context, state: TermState) -> bool:
    """Whether this primary has just restarted without all its writes, and a peer has yet to tell its role.

    A replica that joined while our disk was full is missing from nodes.conf, and may have the only copy.
    """
    me = context.myself
    has_just_started = context.now_ms < me.created_ms + context.settings.node_timeout_ms
    if not (has_just_started and state.is_recovering and me.owns_slots):
        return False
    peers = (node for node in context.view.others() if not node.is_failing)
    return any(
        node.connection.dialed_ms is None or (node.link is not None and not node.link.pongs) for node in peers
    )


def _is_fenced(context: Context, state: TermState) -> bool:
    """Whether the members in our marker may be outdated, so that their quorum proves nothing.

    That is so if the fencing table has a new term or a change of members after our position.
    """
    return state.position < context.view.fencing_table.entry(state.shard).position


def possible_holders(context: Context, state: TermState) -> frozenset[str]:
    """Return the IDs of all nodes that may hold a confirmed write.

    The fencing table may name members that we have yet to meet. Those count only if it is in force or ahead
    of us, because a primary does not update it while it is suspended.
    """
    view = context.view
    nodes = shard_nodes.nodes_in_shard(context.view, state)
    is_current = fencing.is_in_force(view) or _is_fenced(context, state)
    return nodes | view.fencing_table.entry(state.shard).members if is_current else nodes


def _may_be_replaced(context: Context, state: TermState) -> bool:
    """Whether this primary has restarted, and cannot yet rule out a successor.

    A restarted primary first hears from the cluster. No quorum would tell it of a TAKEOVER.
    """
    if not (state.awaits_leader and context.myself.is_primary):
        return False
    has_heard = context.view.has_heard_from_majority()
    return not has_heard or cluster_state.may_be_replaced(context, context.now_ms)


def doubts_files(context: Context, state: TermState) -> bool:
    """Whether a restarted primary must hear from more peers before it begins the term that it has won.

    How it arises: a whole volume is restored. Its nodes.conf is as old as its data, and vouches for them.
    Why it matters: with its first marker, the node would be ahead of a peer that has the later writes.
    The rule: the node first hears from all connected nodes of the shard, and from enough for a write quorum.
    Before that, it could confirm nothing anyway. If one is ahead, that one takes over.
    """
    if not state.awaits_leader:
        return False
    view = context.view
    others = state.nodes - {context.myself.id}
    connected = {
        node for node in others if shard_nodes.is_reachable(view, node) and view.nodes[node].connected
    }
    members = state.marker.ids if state.marker is not None else others
    heard = others & state.statuses.keys()
    is_enough = len(heard) >= min(context.settings.durable_replicas, len(others & members))
    has_heard_all_connected = connected & members <= heard
    return not (is_enough and has_heard_all_connected) or _must_yield(context, state)


def _must_yield(context: Context, state: TermState) -> bool:
    """Whether this node has just restarted, and a node with a greater position could lead instead."""
    nodes = context.view.nodes
    return state.awaits_leader and any(
        shard_nodes.is_active(context, node)
        and state.statuses[node].has_directive
        and not nodes[node].nofailover
        for node in state.nodes_ahead
    )
