"""The cluster state, ok or fail: whether all slots are covered and this node reaches the majority."""

from __future__ import annotations

from shoal.cluster.bus.messages import Ping
from shoal.cluster.effects import ClusterStateChanged, Level
from shoal.cluster.health import leader
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_sets import ALL_SLOTS
from shoal.cluster.state import changes
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.view import ClusterView

START_DELAY_MS = 2000
MINIMUM_REJOIN_MS = 500
MAXIMUM_REJOIN_MS = 5000


def update_state(context: Context) -> None:
    """Recompute the cluster state from this node's view.

    A primary in a minority stops serving at once, because the majority may replace it. When it rejoins, it
    waits before serving again, so that the result of any election reaches it before clients do. A primary
    that restarts with slots waits for the same reason.
    """
    view = context.view
    if context.awaits_majority or _needs_new_majority(context):
        _wait_for_majority(context)
    ok = _is_ok(context)
    if ok == view.state_ok:
        return
    if ok and context.myself.is_primary and context.now_ms < writable_at_ms(context):
        return
    view.state_ok = ok
    context.log(Level.NOTICE, f"Cluster state changed: {'ok' if ok else 'fail'}")
    context.record(changes.state_changed(ok))
    context.emit(ClusterStateChanged(ok))


def writable_at_ms(context: Context) -> int:
    """The earliest time at which a primary may serve again."""
    delay = min(max(context.settings.node_timeout_ms, MINIMUM_REJOIN_MS), MAXIMUM_REJOIN_MS)
    rejoined_ms = context.minority_seen_ms + delay if context.minority_seen_ms else 0
    return max(context.not_writable_until_ms, rejoined_ms)


def may_be_replaced(context: Context, now_ms: int) -> bool:
    """Whether a replica may have taken over while this primary was down or cut off.

    How it arises: a replaced primary finishes an import, defends an imported slot, or resolves a collision.
    Each gives it a new config epoch without a vote.
    Why it matters: that epoch counts for all its slots. It would win them back, and the shard would lose
    every write since the failover.
    The rule: the new epoch waits, just as clients do, until the result of any election has arrived.
    A majority's confirmation of the open record shows that result too.
    """
    if now_ms < context.yields_until_ms:
        return context.myself.is_primary
    if leader.is_outranked(context) or (leader.is_opening(context) and context.view.state_ok):
        return True
    is_waiting = context.awaits_majority or now_ms < writable_at_ms(context)
    # A slot handoff may outlive the replicas: they leave the shard if our successor is drained.
    had_replicas = context.myself.replicas or (context.myself.is_primary and context.view.handoffs)
    return is_waiting and not context.view.state_ok and bool(had_replicas)


def notice_suspension(context: Context, last_tick_ms: int) -> None:
    """Postpone new epochs if this process was suspended during a handoff.

    A replica may have replaced us meanwhile. The first packets that we read are too old to show that.
    """
    if context.view.handoffs and context.now_ms - last_tick_ms > context.settings.node_timeout_ms:
        context.yields_until_ms = max(context.yields_until_ms, context.now_ms + MINIMUM_REJOIN_MS)


def is_outside(view: ClusterView, settings: ClusterSettings) -> bool:
    """Whether this node is meant for the cluster behind its seeds, and is not in it.

    How it arises: a member loses nodes.conf, and starts with its keys. In Redis it would claim their slots.
    Why it matters: it would be a second cluster behind the same name, and acknowledge writes.
    The rule: it keeps its keys, claims no slot and serves nothing, even while no seed answers. Only an
    operator who gives it all slots makes it a cluster of its own.
    """
    if not settings.seeds or len(view.nodes) > 1:
        return False
    return not view.assigned_bits or (not view.is_self_managing and view.assigned_bits != ALL_SLOTS)


def is_member(view: ClusterView) -> bool:
    """Whether this node has slots or knows another node."""
    return view.myself.owns_slots or _knows_others(view)


def _knows_others(view: ClusterView) -> bool:
    return any(not node.handshake for node in view.others())


def is_removed(view: ClusterView, settings: ClusterSettings) -> bool:
    """Whether this node has left its cluster, or a reset keeps it out of the one behind its seeds."""
    if view.after_reset is None:
        return False
    return not is_member(view) or (view.stays_out and is_outside(view, settings))


def note_return(context: Context) -> None:
    """Delete the record of a reset once this node is in a cluster again. Runs periodically.

    A node that stays out does so until an operator has introduced it to another.
    """
    view = context.view
    if view.after_reset is None:
        return
    has_returned = _knows_others(view) if view.stays_out else is_member(view)
    if has_returned:
        view.after_reset = None
        context.persist()


def _is_ok(context: Context) -> bool:
    """Whether the view allows serving. This also records the time if we are in a minority.

    A node that has exited counts as lost only after the node timeout, because it may restart. A primary that
    has restarted empty (`refuses_psync`) serves nothing, because a replica may have its data.
    """
    view = context.view
    lost = [node for node in view.failing if not node.failure.is_in_restart_grace] if view.failing else []
    if not _reaches_majority(view, lost):
        if view.size:
            context.minority_seen_ms = context.now_ms
        return False
    if view.refuses_psync or context.awaits_majority or is_outside(view, context.settings):
        return False
    if not context.settings.require_full_coverage:
        return True
    if lost and any(node.fail and node.owns_slots for node in lost):
        return False
    return view.assigned_bits == ALL_SLOTS


def _reaches_majority(view: ClusterView, lost: list[Node]) -> bool:
    """Whether a majority of the voters is left without the `lost` nodes.

    This runs after every event, so a large cluster counts only the few nodes that it has lost.
    """
    if view.voters.is_primaries:
        missing = sum(node.owns_slots for node in lost) if lost else 0
        return view.size - missing >= view.quorum
    groups = view.voters.groups
    if not lost and len(groups) == 1 and view.nodes.keys() >= groups[0]:
        return view.size > 0  # all voters are left
    return view.size > 0 and view.is_majority(view.nodes.keys() - {node.id for node in lost})


def delay_start(context: Context) -> None:
    """At startup: make a primary with slots wait before it serves, in case it was replaced."""
    if context.myself.owns_slots and len(context.view.nodes) > 1:
        context.not_writable_until_ms = context.now_ms + START_DELAY_MS
        context.awaits_majority = True  # even without a replica: nodes.conf may lack the newest one


def prolong_start(context: Context) -> None:
    """Restart the startup delay while a replica is loading, so that it can show newer data afterwards."""
    context.not_writable_until_ms = max(context.not_writable_until_ms, context.now_ms + START_DELAY_MS)


def _allows_fast_failover(context: Context) -> bool:
    """Whether a replica could replace this node without waiting for the node timeout."""
    return context.settings.allows_early_replacement and bool(context.myself.replicas)


def _may_seem_exited(context: Context) -> bool:
    """Whether this primary has lost its links to a replica and to enough voters to elect it.

    How it arises: a proxy in front of this node restarts, or a firewall resets its connections. To the other
    nodes, that looks like a process that has exited, and a replica takes over at once.
    Why it matters: clients may reach us again before the bus does. Their writes would be lost.
    The rule: the others do not wait for the node timeout, so neither do we. We stop serving, as at startup.
    """
    view = context.view
    me = context.myself
    if not (me.owns_slots and _allows_fast_failover(context)) or all(map(view.has_live_link, me.replicas)):
        return False
    return view.is_majority_where(lambda node: not view.has_live_link(node))


def _has_lost_majority(context: Context) -> bool:
    """Whether this primary is about to serve, but the news of the last moments has changed the voters."""
    is_starting = not context.view.state_ok and context.now_ms < context.not_writable_until_ms
    return is_starting and context.myself.owns_slots and not _is_confirmed(context)


def _needs_new_majority(context: Context) -> bool:
    return _may_seem_exited(context) or _has_lost_majority(context) or _is_disowned(context)


def _is_disowned(context: Context) -> bool:
    """Whether this leader cannot open its record, because too many voters have forgotten it or were reset.

    They answer pings, so they never fail. Its first write would wait for ever, even FLUSHALL before a reset.
    """
    view = context.view
    awaited = leader.awaited_voters(context)
    strangers = {voter for voter in awaited if _has_answered(voter) and not _knows_us(view, voter)}
    if not strangers:
        return False
    return not view.is_majority_where(lambda node: node not in strangers and not node.is_failing)


def _has_answered(node: Node) -> bool:
    return node.link is not None and node.link.pongs > 0


def _knows_us(view: ClusterView, node: Node) -> bool:
    return any(link.peer_knows_us for link in view.links_with(node))


def _wait_for_majority(context: Context) -> None:
    """Wait until a majority has had the time to correct our view.

    How it arises: when a cluster stops node by node, a replica replaces the first primary. That primary is
    also the first to start. The voters in its nodes.conf may since have been replaced, drained or removed.
    Why it matters: until a node tells it of the failover, it accepts writes that it will discard.
    The rule: it serves only after a majority of the voters has answered its ping, and has shown that it is
    in their view. Such a voter has checked the claim, and any objection directly follows its reply. A reply
    alone shows nothing, because every node answers the ping of a stranger. Nor does a voter's own ping,
    which may have waited in a socket since before the election. The reply also shows whether
    a replica has had votes. If that replica is silent, it may have won, and we wait until we are re-elected.
    Why it ends: a member connects to us as soon as it can, and corrects our idea of the voters too.
    """
    context.awaits_majority = context.myself.owns_slots and not _is_confirmed(context)
    context.not_writable_until_ms = max(context.not_writable_until_ms, context.now_ms + MINIMUM_REJOIN_MS)


def _is_confirmed(context: Context) -> bool:
    """Whether a majority of the voters checks our claim, or else every node does.

    A primary that claims no slot any more has stopped voting, so it may have missed an election. If every
    node has answered, so has any winner.
    """
    view = context.view
    if leader.possible_winners(context):
        return False

    def is_member(node: Node) -> bool:
        return node.is_myself or (_has_answered(node) and _knows_us(view, node))

    def confirms(node: Node) -> bool:
        still_votes = not view.voters.is_primaries or bool(node.slot_bits & ~view.unclaimed_bits)
        return still_votes and is_member(node)

    return view.is_majority_where(confirms) or all(map(is_member, view.nodes.values()))


def record_ping(sender: Node, message: Ping, link: Link) -> None:
    """Note whether a ping shows that its sender knows us, and so objects if our claim is outdated.

    No server connects to a stranger, and Shoal sends a stranger no extensions. A node that forgets us
    closes its links with us.
    """
    has_extensions = sender.runs_shoal and message.extensions.shard_id is not None
    link.peer_knows_us |= has_extensions or not link.is_outbound
