"""Whether this node may serve: is every slot looked after, and are we with the majority?"""

from __future__ import annotations

from shoal.cluster import links
from shoal.cluster.context import Context
from shoal.cluster.effects import ClusterStateChanged, Level
from shoal.cluster.slot_sets import ALL_SLOTS

START_DELAY_MS = 2000
MINIMUM_REJOIN_MS = 500
MAXIMUM_REJOIN_MS = 5000
GRACE_TIMEOUTS = 3


def update_state(context: Context) -> None:
    """Recompute whether the cluster can serve, as far as this node can tell.

    A primary that finds itself in a minority stops at once: the majority may elect another in its place.
    Having been there, it also waits before serving again, so that news of such an election reaches
    it before clients do. For the same reason a primary that restarts with slots waits a little.
    """
    view = context.view
    ok = _is_ok(context)
    if ok == view.state_ok:
        return
    if ok and context.myself.is_primary and context.now_ms < writable_at_ms(context):
        return
    view.state_ok = ok
    context.note(Level.NOTICE, f"Cluster state changed: {'ok' if ok else 'fail'}")
    context.emit(ClusterStateChanged(ok))


def writable_at_ms(context: Context) -> int:
    """When a primary may serve again at the earliest."""
    delay = min(max(context.settings.node_timeout_ms, MINIMUM_REJOIN_MS), MAXIMUM_REJOIN_MS)
    rejoined_ms = context.minority_seen_ms + delay if context.minority_seen_ms else 0
    return max(context.not_writable_until_ms, rejoined_ms)


def _is_ok(context: Context) -> bool:
    view = context.view
    reachable = sum(node.votes and not node.is_failing for node in view.nodes.values())
    if reachable < view.quorum:
        if view.size:
            context.minority_seen_ms = context.now_ms
        return False
    if view.awaiting_failover:
        return False
    if not context.settings.require_full_coverage:
        return True
    return view.assigned_bits == ALL_SLOTS and not any(
        node.fail and node.slot_count for node in view.nodes.values()
    )


# Coming back with nothing


def prepare_start(context: Context) -> None:
    """Decide how cautiously a node that knew a cluster before it stopped comes back."""
    me = context.myself
    if not me.votes or len(context.view.nodes) == 1:
        return
    context.not_writable_until_ms = context.now_ms + START_DELAY_MS
    if me.replicas and context.dataset.is_empty():
        context.view.awaiting_failover = True
        vote_wait = max(2 * context.settings.node_timeout_ms, START_DELAY_MS)
        context.awaiting_failover_until_ms = (
            context.now_ms + GRACE_TIMEOUTS * context.settings.node_timeout_ms + vote_wait
        )
        context.note(
            Level.WARNING,
            "This primary owns slots and has replicas, but came back without data: "
            "staying silent so that a replica that has the data can take over.",
        )


def reconsider_silence(context: Context) -> None:
    """End the silence of a primary that came back empty, when it can do good no longer.

    How it arises: a primary without persistence (or with a lost disk) is restarted by its supervisor
    before the node timeout has passed. It still owns its slots, and holds nothing.
    What goes wrong without the rule: nobody notices a failure, its replicas resynchronise from it and
    throw their copies away. An intact copy of the data existed and the cluster deleted it.
    The rule: it comes up refusing to serve, to be copied from (the shell refuses PSYNC while
    `view.awaiting_failover`), and to say anything on the bus. Its peers see an unreachable primary and
    fail it over; the winner's claim then makes it a replica, which ends the silence. If every replica
    says that it has no more of the stream than we do, there is nothing to save and the silence
    ends at once: that is the whole cluster restarting empty.
    Why it ends: after three node timeouts and the time an election takes it serves in any case, for
    then no replica was able to take over, and a shard that never comes back helps nobody.

    To its peers it looks like a node that is down, so this works among Redis and Valkey too. If the replicas
    do not know its address, it has to find them: see probes.py.
    """
    if not context.view.awaiting_failover:
        return
    replicas = context.myself.replicas
    nothing_to_save = bool(replicas) and all(
        replica.data_received_ms and replica.replication_offset <= context.offset for replica in replicas
    )
    if nothing_to_save or not replicas or context.now_ms >= context.awaiting_failover_until_ms:
        links.end_silence(context)
        context.note(Level.NOTICE, "No replica took over: serving again.")
        context.changed(news=True)
        links.connect_missing(context)
