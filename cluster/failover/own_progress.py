"""Tracks this node's replication progress, which decides whether and when it may replace its primary."""

from __future__ import annotations

from shoal.cluster.durable import terms
from shoal.cluster.events import ReplicationProgress
from shoal.cluster.failover import election, manual_failover, shard_data
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import abandoned_copy, clean_stops, data_age


def update(context: FailoverContext, event: ReplicationProgress) -> None:
    """Record the replication offset and the state of the primary link.

    How it arises: a node that has just joined a shard still has the data and the offset of its old shard.
    Why it matters: that offset may exceed those of the shard's other replicas. If the primary fails, this
    node ranks first and wins, and the others discard their copies of the data.
    The rule: until it has synced with its new primary, a replica reports offset 0 and starts no election.
    """
    terms.record_marker(context, event.marker, event.persistence, event.noted_marker)
    primary = context.myself.primary
    if primary is not None and event.primary not in (None, primary.id):
        return
    if primary is None:
        context.has_shard_data = True
    elif not context.has_shard_data and event.primary_last_seen_ms is not None:
        context.has_shard_data = True
        shard_data.infer_shard_id(context, context.data_shard)
    if context.has_shard_data and context.view.awaits_copy:
        context.view.awaits_copy = False
        context.persist(fsync=True)
    had_copy = context.primary_link_up and context.offset > 0
    has_advanced = context.primary_link_up and event.offset > context.offset
    context.offset = event.offset if context.has_shard_data else 0
    # The link may have come up and broken again since the last report.
    has_input = event.primary_last_seen_ms not in (None, context.primary_last_seen_ms)
    _update_link(context, event, had_copy=had_copy, has_input=has_input)
    context.may_take_over_early = event.may_take_over_early
    context.myself.replication_offset = context.offset
    if has_input or has_advanced:
        data_age.check_caught_up(context)
    data_age.record_files(context, are_current=event.has_current_files, is_snapshot=not event.has_aof)
    election.update_rank(context)
    manual_failover.on_progress(context)


def _update_link(
    context: FailoverContext, event: ReplicationProgress, *, had_copy: bool, has_input: bool
) -> None:
    """Note when the link to our primary has broken, carried data or come up."""
    if (context.primary_link_up or has_input) and not event.primary_link_up:
        context.primary_link_lost_ms = context.now_ms
        context.primary_link_lost_offset = context.offset
    if has_input:
        data_age.record_sync(context)
        clean_stops.record_sync(context)
        abandoned_copy.end_divergence(context)
    if event.primary_link_up and not context.primary_link_up:
        context.announced_offset = 0  # a new history may have begun
    if event.primary_link_up and context.offset and not had_copy:
        # Peers omit us from CLUSTER SLOTS until they hear this, and in a large cluster we rarely ping each.
        context.announcement.is_pending = True
    context.primary_link_up = event.primary_link_up
    context.primary_link_opened_ms = event.primary_link_opened_ms
    context.primary_last_seen_ms = event.primary_last_seen_ms
    if event.primary_last_seen_ms is not None:
        context.startup.stream_seen_ms = event.primary_last_seen_ms
