"""Whether the cluster needs so little attention that a node may tick less often.

The periodic rules repair links, retry conversations and watch what is broken. While all is well, only pings
are left. Those, and the timeouts of failure detection, have deadlines of their own.
"""

from __future__ import annotations

from shoal.cluster.layout import joining, upkeep
from shoal.cluster.membership import gossip
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health
from shoal.cluster.state.view import Node

ANSWER_MS = 100
"""A ping that has waited longer ends the rest."""
TICKS_PER_TIMEOUT = 10
"""More than the heartbeats, which start when ticks fail to come."""


def is_calm(context: Context) -> bool:
    view, me, terms = context.view, context.myself, context.terms
    if context.election.started_ms or context.manual.active or context.sentinel.request is not None:
        return False
    next_ballot_ms = max(context.voter_change.next_ballot_ms, context.keeper_change.next_ballot_ms)
    if context.health is not Health.OK or context.now_ms < next_ballot_ms:
        return False
    if view.handoffs or view.releases or view.replaces or view.awaiting_failover or context.awaits_majority:
        return False
    if context.seeking.calls or joining.is_seeking(context) or upkeep.has_work(context):
        return False
    if (view.size and not view.state_ok) or (me.is_replica and not context.is_in_sync):
        return False
    if terms is not None and (terms.waiting_since_ms or terms.is_recovering or not terms.has_directive):
        return False
    for node in view.nodes.values():
        if node.orphaned_since_ms or not (node.is_myself or _is_well(node, context.now_ms)):
            return False
    return True


def _is_well(node: Node, now_ms: int) -> bool:
    is_overdue = node.ping_sent_ms and now_ms - node.ping_sent_ms >= ANSWER_MS
    return node.connected and not (is_overdue or node.handshake or node.pfail or node.fail or node.missed_ms)


def longest_pause_ms(context: Context) -> int:
    return context.settings.node_timeout_ms // TICKS_PER_TIMEOUT


def next_quiet_ping_ms(context: Context, until_ms: int) -> int:
    """When `ping_quiet_nodes` has work, or `until_ms` if that is earlier."""
    interval_ms = gossip.quiet_ms(context)
    for node in context.view.nodes.values():
        if not (node.is_myself or node.ping_sent_ms):
            until_ms = min(until_ms, node.pong_received_ms + interval_ms + 1)
    return until_ms
