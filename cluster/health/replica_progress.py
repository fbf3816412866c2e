"""A primary's judgment of which of its replicas make progress, like Kafka's in-sync replica set.

How it arises: a replica answers pings, but its replication link is broken, its disk is full, or it restarts
in a loop. The failure detector never marks it FAIL.
Why it matters: it counts as a copy, so no spare replaces it. In durable mode, its shard accepts no write.
The rule: a replica makes progress while it is caught up, acknowledges more of the replication stream, or
receives more of a snapshot. It is *stalled*
- after a node timeout without progress, until it makes some;
- while it reports a fault of its own;
- once it has kept losing its connection for a node timeout, until one connection has lasted as long.
The time does not count while the primary is paused, or could serve no replica.

Being stalled deletes nothing, and starts no failover. The layout adds another replica (see
layout/planning/placement.py), which then takes the stalled one's place in the quorums of durable mode.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.events import ReplicasObserved
from shoal.cluster.health import reports
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health, Progress, ReplicaLink
from shoal.cluster.state.history import Kind, Note
from shoal.cluster.state.node import Node
from shoal.cluster.state.shards import own_shard

MIN_TIMEOUT_MS = 2500
"""Unless writes wait for it, a replica acknowledges only once a second. It may take as long to reconnect."""
LONGEST_TICK_MS = 1000
"""Of a longer time between two ticks, the rest was a pause of this node."""


def observe(context: Context, event: ReplicasObserved) -> None:
    """Update the progress of this shard's other nodes, and the set of the stalled ones. Runs in each tick."""
    tracker = context.progress
    timeout_ms = context.settings.node_timeout_ms
    if not event.blocks_writes:
        timeout_ms = max(timeout_ms, MIN_TIMEOUT_MS)
    elapsed_ms = min(context.now_ms - tracker.observed_ms, LONGEST_TICK_MS, timeout_ms // 4)
    tracker.observed_ms = context.now_ms
    if not can_serve_replicas(context):
        tracker.replicas = {}
        tracker.stalled = frozenset()
        tracker.blocked_writes_ms = 0
        return
    tracker.blocked_writes_ms = tracker.blocked_writes_ms + elapsed_ms if event.blocks_writes else 0

    # This includes a former primary that we cannot reach, and so have never seen as our replica.
    nodes = [node for node in own_shard(context.view).nodes if not node.is_myself]
    tracker.replicas = {node.id: tracker.replicas.get(node.id) or Progress() for node in nodes}
    stalled = set()
    for node in nodes:
        progress = tracker.replicas[node.id]
        # One that has timed out on the bus counts for no write quorum, even if its replication works.
        link = None if node.has_timed_out else event.links.get(node.id)
        _track_connections(progress, link, elapsed_ms, timeout_ms)
        _track_position(progress, link, elapsed_ms, timeout_ms)
        if progress.has_timed_out or progress.is_flapping or reports.health_of(context, node).is_broken:
            stalled.add(node.id)
    _report_changes(context, stalled)
    tracker.stalled = frozenset(stalled)


def note_predecessor(context: Context, primary: Node) -> None:
    """At our promotion: treat a primary that was cut off as a stalled replica, until it makes progress.

    Its own report of the fault ends with its role. Durable writes would then wait another node timeout.
    """
    if context.is_durable and reports.health_of(context, primary) is Health.CUT_OFF:
        context.progress.replicas[primary.id] = Progress(has_timed_out=True)


def can_serve_replicas(context: Context) -> bool:
    """Whether this node is a primary with data that its replicas could copy now.

    It refuses them after an empty restart, and in durable mode until it has won a term. A shard without slots
    has data while it migrates some.
    """
    view = context.view
    has_data = context.myself.slot_count or view.handoffs or view.importing
    if not (context.myself.is_primary and has_data) or view.refuses_psync:
        return False
    if context.durable_state is not None and context.durable_state.leading is None:
        return False
    return view.state_ok or view.is_majority_where(lambda node: node.is_working)


def _track_position(progress: Progress, link: ReplicaLink | None, elapsed_ms: int, timeout_ms: int) -> None:
    """Restart the replica's timeout if it has made progress, or else let it run."""
    if link is not None and (link.is_caught_up or link != progress.link):
        progress.idle_ms = 0
        progress.has_timed_out = False
    else:
        progress.idle_ms += elapsed_ms
        progress.has_timed_out |= progress.idle_ms > timeout_ms
    progress.link = link


def _track_connections(
    progress: Progress, link: ReplicaLink | None, elapsed_ms: int, timeout_ms: int
) -> None:
    """Detect a replica that starts over again and again. Each of its syncs would pass for progress."""
    if progress.link is not None and (link is None or link.connection != progress.link.connection):
        progress.lost_connections += 1
        progress.online_ms = 0
    if not progress.lost_connections:
        return
    progress.unstable_ms += elapsed_ms
    if progress.lost_connections > 1 and progress.unstable_ms > timeout_ms and not progress.online_ms:
        progress.is_flapping = True
    if link is not None and link.is_online:
        progress.online_ms += elapsed_ms
    if progress.online_ms > timeout_ms:
        progress.lost_connections = 0
        progress.unstable_ms = 0
        progress.is_flapping = False


def _report_changes(context: Context, stalled: set[str]) -> None:
    """Log the replicas that have stalled or recovered. The failure detector reports those that are down."""
    tracker = context.progress
    for node_id in sorted((stalled ^ tracker.stalled) & tracker.replicas.keys()):
        if context.view.nodes[node_id].fail:
            continue
        text = f"Replica {node_id} {'has stalled' if node_id in stalled else 'makes progress again'}"
        context.log(Level.WARNING if node_id in stalled else Level.NOTICE, f"{text}.")
        context.record(Note(Kind.REPLICATION, node_id, text))
