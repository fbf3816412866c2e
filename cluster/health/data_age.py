"""A replica may take over unless it has missed too much of its primary's life.

How it arises: a replica has been out of sync for long, or has restarted and cannot tell for how long. That
says nothing about its data. The primary may have been dead all that time.
Why it matters: a replica that takes over with old data discards every later write. One that stays back
needlessly keeps the shard down, although a majority is up and has the data.
The rule: only the time counts in which the shard had a working primary and the replica was not in sync.
- Every node adds up that time for every replica, including itself. Beyond the limit that
  `cluster-replica-validity-factor` sets, the replica is *outdated* until it is in sync again.
- nodes.conf names the other replicas that are outdated. For this node it says the opposite: that it is not,
  and that its data files have what it has received. Without that, a restarted replica is outdated.
- A replica that cannot save nodes.conf cannot take that back when its files fall behind. So it tells the
  others that it is not in sync.
- A replica is outdated at once if its shard gets slots that its replication stream has not brought. Their
  keys may be of any age. It stays so until it reaches an offset that its primary announced with those slots.
- An outdated replica starts no election (see copy_status.py).
- A replica cannot count the time in which it was down or cut off. So unless it was in sync a short while ago,
  it asks the voters to check. A primary serves only with a majority, so one of them has counted that time.
- A closed shard record makes the age irrelevant (see copy_status.py).

Durable mode knows exactly who has which write, and needs none of this.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.effects import Level, ReconnectToPrimary
from shoal.cluster.slot_sets import bitmap_to_bits
from shoal.cluster.state.context import Context
from shoal.cluster.state.history import OUTDATED
from shoal.cluster.state.node import Node

MAXIMUM_STEP_MS = 1000
"""A longer gap between two ticks means that this process was suspended, and has seen nothing."""


def _limit_ms(context: Context) -> int:
    """Return how long a replica may be out of sync before it is outdated.

    One more node timeout is allowed, because detecting the failure takes that long.
    """
    settings = context.settings
    return settings.repl_ping_replica_period_s * 1000 + settings.node_timeout_ms * (
        settings.replica_validity_factor + 1
    )


# Counting


def count(context: Context, elapsed_ms: int) -> None:
    """Add up each replica's time out of sync, and mark those beyond the limit. Runs periodically."""
    step_ms = min(elapsed_ms, max(context.settings.node_timeout_ms, MAXIMUM_STEP_MS))
    nodes = context.view.nodes.values()
    absent = []
    for node in nodes:
        if node.primary is not None and not _is_in_sync(context, node):
            absent.append(node)
        elif node.is_myself:
            node.data_age.missed_ms = 0
        elif node.shard_id and (node.data_age.missed_ms or node.data_age.is_outdated):
            # Without a shard ID, we would not know its role.
            node.data_age.missed_ms = 0
            _set_outdated(context, node, False)
    if absent and context.settings.replica_validity_factor:
        working = {node.shard_id for node in nodes if node.owns_slots and not node.is_failing}
        for node in absent:
            if node.shard_id in working or not node.shard_primary.is_failing:
                node.data_age.missed_ms += step_ms
            if node.data_age.missed_ms > _limit_ms(context):
                _set_outdated(context, node, True)
    save(context)
    if absent and any(node.primary is context.myself.primary for node in absent):
        _refresh_offset(context)


def _is_in_sync(context: Context, node: Node) -> bool:
    return context.is_in_sync if node.is_myself else node.data_age.reports_sync and not node.is_failing


def _set_outdated(context: Context, node: Node, is_outdated: bool) -> None:
    if node.data_age.is_outdated != is_outdated:
        node.data_age.is_outdated = is_outdated
        context.persist(fsync=True)


def mark_outdated(context: Context) -> None:
    """Keep this replica from taking over until it has synced."""
    context.myself.data_age.is_outdated = True


def mark_current(context: Context) -> None:
    """Let this replica take over again, as far as the age of its data is concerned."""
    context.myself.data_age.is_outdated = False


def doubt_unknown_node(context: Context, node: Node) -> None:
    """On a voter with a layout: treat a newly met node as outdated until it reports a sync.

    With a layout, a node that is new to a voter may have been forgotten, together with its count.
    """
    node.data_age.is_outdated = context.view.is_self_managing and bool(context.own_vote)


def receive_header(sender: Node, header: Header) -> None:
    """Handle the header of a ping. A node that does not count is taken to be in sync while it answers."""
    sender.data_age.reports_sync = MessageFlag.RECENT in header.message_flags or not sender.runs_shoal


def record_sync(context: Context) -> None:
    """Reset this replica's time out of sync, because the primary link has carried data."""
    context.myself.data_age.missed_ms = 0
    if not context.missed_import.may_lack_keys:
        mark_current(context)


# Missed imports


def record_missed_import(context: Context) -> None:
    """Mark this node outdated, because its shard got slots that its replication stream has not brought.

    Voters refuse a replica that has not heard of an import. This one has, but only on the cluster bus.
    """
    if not (context.myself.data_age.is_outdated or context.is_in_sync):
        context.log(
            Level.NOTICE, "This replica has missed an import of slots, and is outdated until it syncs."
        )
    missed = context.missed_import
    missed.may_lack_keys = True
    missed.heard_ms = context.now_ms
    missed.catch_up_offset = None
    mark_outdated(context)
    save(context)


def learn_catch_up_offset(context: Context, sender: Node, header: Header) -> None:
    """After a missed import, take the offset that this replica must reach from its primary's next ping."""
    missed = context.missed_import
    if not missed.may_lack_keys or sender is not context.myself.primary:
        return
    omitted = sender.slot_bits & ~context.view.unclaimed_bits & ~bitmap_to_bits(header.slots)
    if header.replica_of is not None or omitted:
        return  # the packet may be older than the import
    offset = header.replication_offset
    # Offsets start again if the primary has restarted, so those of its former process must not count.
    may_have_restarted = _may_have_restarted(context, sender)
    if missed.catch_up_offset is None or offset < missed.catch_up_offset:
        missed.catch_up_offset = offset
        if may_have_restarted and not context.is_durable:
            _rule_out_restart(context)
    if context.is_in_sync and context.offset >= offset and not may_have_restarted:
        check_caught_up(context)


def _rule_out_restart(context: Context) -> None:
    """Reconnect to the primary, but let a running sync finish first, because it would start over."""
    if context.primary_link_up:
        context.emit(ReconnectToPrimary())
    else:
        context.missed_import.doubted_link_ms = context.primary_link_opened_ms


def record_full_sync(context: Context) -> None:
    """End the doubt about a link that was opened after we heard of the last import.

    Whichever process took the snapshot, it has that import. A reconnect could cost another full sync.
    """
    missed = context.missed_import
    if missed.doubted_link_ms is not None and missed.heard_ms <= missed.doubted_link_ms:
        missed.doubted_link_ms = None


def _replace_doubted_link(context: Context) -> None:
    """Reconnect once the doubted link has synced, and end the doubt once a newer link has."""
    missed = context.missed_import
    if missed.doubted_link_ms is None or not context.primary_link_up:
        return
    if context.primary_link_opened_ms == missed.doubted_link_ms:
        context.emit(ReconnectToPrimary())
    else:
        missed.doubted_link_ms = None


def _may_have_restarted(context: Context, primary: Node) -> bool:
    """Whether a bus link with our primary is newer than our open replication link to it.

    That includes a link that has yet to sync, because late input from the former process can complete a sync.
    """
    opened_ms = context.primary_link_opened_ms
    if opened_ms is None:
        return False
    return any(link.created_ms > opened_ms for link in context.view.links_with(primary))


def check_caught_up(context: Context) -> None:
    """Let this replica take over again if it now has the keys of every import that it has missed.

    The caller makes sure that our offset comes from the primary's replication stream.
    """
    _replace_doubted_link(context)
    missed = context.missed_import
    offset = missed.catch_up_offset
    if offset is not None and context.offset >= offset and missed.doubted_link_ms is None:
        missed.may_lack_keys = False
        missed.catch_up_offset = None
        mark_current(context)
        save(context)


# The data files


def record_files(context: Context, *, are_current: bool, is_snapshot: bool) -> None:
    """Record whether the data files are current, and whether a restart would load a snapshot or an AOF.

    A current AOF says nothing about the snapshot, which a restart loads if it undoes a CONFIG SET. Only the
    first report tells which file was loaded. A later CONFIG SET leaves the dataset as it is.
    """
    view = context.view
    if view.recent_offset is not None and is_snapshot != view.recent_is_snapshot:
        context.myself.data_age.is_outdated |= not context.startup.has_reported_files
        context.persist(fsync=True)
    context.startup.has_reported_files = True
    context.has_current_files = are_current
    view.recent_is_snapshot = is_snapshot
    save(context)


def save(context: Context) -> None:
    """Update `recent_offset`. Setting or clearing it is saved at once, but a new value can wait.

    That variable of nodes.conf is an offset that our data files reach. It is set only while this replica
    could restart from them without being outdated.
    """
    view = context.view
    me = context.myself
    is_recent = me.is_replica and context.has_shard_data and not me.data_age.is_outdated
    was_saved = view.recent_offset is not None
    if is_recent and context.has_current_files and not context.is_durable:
        view.recent_offset = context.offset or view.recent_offset or 0
    else:
        view.recent_offset = None
    if was_saved != (view.recent_offset is not None):
        context.persist(fsync=True)


def _refresh_offset(context: Context) -> None:
    """Save our latest offset in nodes.conf, at most once per node timeout.

    An AOF has no offset. If all nodes lose power, this one must still rank before an absent sibling.
    """
    offset = context.view.recent_offset
    saved_offset, saved_ms = context.refreshed_offset
    if offset and offset != saved_offset and context.now_ms >= saved_ms + context.settings.node_timeout_ms:
        context.refreshed_offset = offset, context.now_ms
        context.persist(fsync=True)


# The candidate


def was_in_sync_lately(context: Context) -> bool:
    """Whether this replica's own clock shows that its data is recent."""
    seen_ms = context.primary_last_seen_ms
    return seen_ms is not None and context.now_ms - seen_ms <= _limit_ms(context)


def is_late(context: Context) -> bool:
    """Whether this replica has followed no primary for too long, or none since its start.

    As in Redis, a new primary or a new address of the old one does not make it late.
    """
    seen_ms = context.startup.stream_seen_ms
    return seen_ms is None or context.now_ms - seen_ms > _limit_ms(context)


# The voter


def reason_to_deny(candidate: Node, header: Header) -> str | None:
    """Return the refusal for a candidate that asks us to check its data age and is outdated.

    A Shoal node asks for that check by leaving out RECENT.
    """
    asks_for_check = candidate.runs_shoal and MessageFlag.RECENT not in header.message_flags
    return OUTDATED if asks_for_check and candidate.data_age.is_outdated else None
