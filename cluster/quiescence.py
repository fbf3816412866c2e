"""Whether the cluster needs so little attention that a node may tick less often.

The periodic rules repair links, retry requests and watch what is broken. While all is well, only pings
are left. Each tick sends those that would fall due before the next. Timeouts have deadlines of their own.
"""

from __future__ import annotations

from shoal.cluster.health import leader
from shoal.cluster.layout import controller, join
from shoal.cluster.machine_context import MachineContext
from shoal.cluster.membership import pings
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health

ANSWER_MS = 100
"""A ping that has waited longer ends quiescence."""
TICKS_PER_TIMEOUT = 10
"""More than the heartbeats, which start when ticks fail to come."""


def is_quiescent(context: MachineContext) -> bool:
    """Whether no rule has periodic work. This scans all nodes."""
    view = context.view
    if has_own_work(context) or (view.size and not view.state_ok):
        return False
    if context.discovery.connections or join.needs_seeds(context) or controller.has_work(context):
        return False
    return context.myself.orphaned_since_ms is None and _are_peers_well(context)


def has_own_work(context: MachineContext) -> bool:
    """Whether this node is in the middle of a protocol. This is cheap enough to ask after each packet."""
    view = context.view
    if context.election.started_ms or context.manual.active or context.sentinel.request is not None:
        return True
    # Until then, a change of the voters may be under way.
    next_ballot_ms = max(context.voter_change.next_ballot_ms, context.acceptor_change.next_ballot_ms)
    if context.health is not Health.OK or context.now_ms < next_ballot_ms:
        return True
    # Slots are changing hands, we are replacing a lost node, or we may not serve yet after a restart.
    if view.handoffs or view.releases or view.replaces or view.feigns_failure or context.awaits_majority:
        return True
    if leader.is_opening(context) or leader.is_outranked(context):
        return True
    if context.must_redial or (context.myself.is_replica and not context.is_in_sync):
        return True
    if (durable := context.durable_state) is None:
        return False
    # In durable mode, we poll the shard for a term, for what we have missed, or for the end of the mode.
    return bool(durable.waiting_since_ms) or durable.is_recovering or not durable.has_directive


def _are_peers_well(context: Context) -> bool:
    """Whether every peer is connected, answers pings promptly, and is neither out of sync nor orphaned."""
    for node in context.view.others():
        if node.link is None or not node.link.connected:
            return False
        if node.contact.ping_sent_ms and context.now_ms - node.contact.ping_sent_ms >= ANSWER_MS:
            return False
        is_orphan = node.orphaned_since_ms is not None
        if node.handshake or node.pfail or node.fail or node.data_age.missed_ms or is_orphan:
            return False
    return True


def max_tick_interval_ms(context: Context) -> int:
    """The longest time between two sweeps, or between the ticks of a quiescent node.

    A *sweep* runs the periodic rules that examine every node.
    """
    timeout_ms = min(context.settings.node_timeout_ms, 2 * pings.ping_interval_ms(context))
    return min(timeout_ms // TICKS_PER_TIMEOUT, pings.RANDOM_PING_EVERY_MS)
