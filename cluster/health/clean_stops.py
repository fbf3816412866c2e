"""What a node notes at its own clean stop, and what it concludes from that at its next start.

nodes.conf gets the offset of the stop, because an AOF has none, and because other files then show as such.
A replica also notes whether it has *left early*: whether its primary may go on without it, or may have saved
writes that it lacks. Until it syncs again, only a closed record then lets it take over (see copy_status.py).

Durable mode knows exactly who has which write, and needs none of this.
"""

from __future__ import annotations

from shoal.cluster.health import copy_status, data_age, leader
from shoal.cluster.state.context import Context
from shoal.cluster.state.shard_records import ShardRecord
from shoal.cluster.state.stop_records import CleanStop, Restart


def stop(context: Context, *, is_in_script: bool) -> None:
    """Record what the next start needs to know. The runtime then saves nodes.conf and exits."""
    if not context.is_durable:
        _record_stop(context, is_in_script=is_in_script)
    leader.stop(context)


def _record_stop(context: Context, *, is_in_script: bool) -> None:
    view = context.view
    view.has_left_early |= _is_leaving_early(context)
    may_lack_writes = context.startup.restart is Restart.UNCLEAN
    if context.has_current_files and context.has_shard_data and not may_lack_writes:
        has_keys = None if is_in_script else not context.dataset.is_empty()
        view.clean_stop = CleanStop(context.offset, has_keys)


def _is_leaving_early(context: Context) -> bool:
    """Whether this is a replica, and has not seen its primary fail with nothing that it lacks."""
    primary = context.myself.primary
    if primary is None:
        return False
    if context.primary_link_up or context.view.has_live_link(primary):
        return True
    synced_ms = context.startup.stream_seen_ms
    bus_timeout_ms = primary.contact.data_received_ms + context.settings.node_timeout_ms
    if synced_ms is not None and synced_ms > bus_timeout_ms:
        return True  # without a link on the bus, we would not have heard of its clean stop
    is_eligible = copy_status.may_lead(context, copy_status.Takeover.ELECTION)
    return not is_eligible or copy_status.may_primary_have_more(context)


def start(context: Context) -> None:
    """Note how this node has started, and delete the record of its stop, which a crash must not reuse.

    The server has removed the record already if the data files do not match it. After its own crash, a
    replica cannot tell whether its primary has outlived it. Sentinel promotes it anyway, and so does a single
    shard.
    """
    view = context.view
    if context.myself.owns_slots:
        is_clean = view.clean_stop is not None and not context.is_durable
        context.startup.restart = Restart.CLEAN if is_clean else Restart.UNCLEAN
    if view.clean_stop is not None:
        view.clean_stop = None
        context.persist()
    elif context.myself.primary is not None and not (context.is_durable or context.settings.single_shard):
        view.has_left_early = True


def advance(context: Context) -> None:
    """End the restart once this primary serves or is replaced. Runs after every event."""
    if context.view.state_ok or context.myself.is_replica:
        context.startup.restart = None


def record_newer_version(context: Context, previous: ShardRecord | None, record: ShardRecord) -> None:
    """Note that our shard's record has changed. A replica that is out of sync has then been left behind.

    If the record has opened since a clean stop, and we have no link to its leader, we have missed a whole
    run. We might then miss the next stop too, so that our recent sync would prove nothing.
    """
    view = context.view
    if context.myself.is_primary or context.is_in_sync or context.is_durable:
        return
    view.has_left_early = True
    writer = view.nodes.get(record.leader)
    has_reopened = previous is not None and previous.is_saved and not (record.is_closed or record.is_saved)
    if has_reopened and (writer is None or not view.has_live_link(writer)):
        data_age.mark_outdated(context)


def record_sync(context: Context) -> None:
    """Note that this replica follows its primary's stream again."""
    if context.view.has_left_early:
        context.view.has_left_early = False
        context.persist()
