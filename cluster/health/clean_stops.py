"""No order of clean stops and starts lets a replica take over without a write that its primary has saved.

How it arises: a replica lags or is stopped, and its primary takes more writes. Then the primary stops too.
Why it matters: if that replica is elected, the primary returns as its replica and discards those writes.
The rule:
- A primary that stops with its dataset in its files announces its *final offset*. All nodes save it until
  they hear from that primary again. Meanwhile no replica that is behind it may be elected.
- A replica that stops while its primary runs has *left early*. No voter may have heard of the writes that
  followed, so it gets votes only from those that know the final offset, and none from itself.
- So does a replica that has crashed, because no node can tell whether its primary outlived it. And so does
  one that restarts or has long been out of sync, if the files of its failed primary may have more. Redis
  Cluster elects none of these. Sentinel promotes them all, so this rule leaves out a single shard.
- A voter that hears from a primary while one of its replicas is absent saves the primary's offset as that
  replica's *missed offset*. Without a final offset, a restarted or late candidate must be beyond it. This
  covers one that saw its primary stop, but missed its next run: a primary serves only after a majority has
  heard it.
- A node that becomes a voter was no part of such a majority. So it assumes the worst of each primary that it
  has not heard since its own start.
- Offsets must be comparable across these restarts, and an AOF has none. So nodes.conf records the offset of
  a clean stop, and the node continues from there. If it is replaced before it serves, it reports no more
  than that offset: what it has written by itself since, such as expiries, makes its copy no newer.
- Such a primary feeds its replicas before it knows whether it was replaced. If it was, they are as outdated
  as it is. Their sync proves nothing, and their offsets are from another history than the successor's.
Why it ends: the primary returns, or an operator gives up its writes with CLUSTER FAILOVER FORCE. A primary
that returns with other data or none is treated as after a crash.

Durable mode knows exactly who has which write, and needs none of this.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import Header, MessageFlag
from shoal.cluster.state.context import Context
from shoal.cluster.state.markers import MAX_DIGITS
from shoal.cluster.state.node import Link, Node
from shoal.cluster.state.stop_records import CleanStop, Restart

BEHIND = "its master has stopped with writes that it lacks"
LEFT_EARLY = "its master may have saved writes that it lacks"
MISSED = "its master went on without it, and it has not synced since"
UNKNOWN_OFFSET = 10**MAX_DIGITS - 1
"""A missed offset that no replica is beyond."""


# This node's own stop and start


def stop(context: Context, *, is_in_script: bool) -> None:
    """Record what the next start needs to know. The runtime then saves nodes.conf and exits."""
    if context.is_durable:
        return
    view = context.view
    for replica, primary in _absent_replicas(context, at_stop=True):
        if view.has_live_link(primary):
            replica.missed_offset = primary.replication_offset
    view.has_left_early |= _has_running_primary(context) or _may_have_saved_more(context)
    may_lack_writes = context.startup.restart is Restart.UNCLEAN
    if context.has_current_files and context.has_shard_data and not may_lack_writes:
        has_keys = None if is_in_script else not context.dataset.is_empty()
        view.clean_stop = CleanStop(context.offset, has_keys)


def _has_running_primary(context: Context) -> bool:
    """Whether this replica is in contact with a primary that has not announced its stop."""
    primary = context.myself.primary
    if primary is None or primary.final_offset is not None:
        return False
    return context.primary_link_up or context.view.has_live_link(primary)


def _may_have_saved_more(context: Context) -> bool:
    """Whether a primary that we have heard has failed with files that may be ahead of us.

    An AOF always may. A snapshot is no newer than the last offset that the primary has announced.
    """
    primary = context.myself.primary
    if primary is None or not primary.data_received_ms or not _needs_final_offset(context, primary):
        return False
    return not primary.allows_early_replacement or context.offset < primary.replication_offset


def _needs_final_offset(context: Context, primary: Node) -> bool:
    """Whether we lack the final offset, in a mode that accepts no other proof for a doubtful copy."""
    return primary.final_offset is None and not (context.is_durable or context.settings.single_shard)


def start(context: Context) -> None:
    """Note how this node has started, and delete the record of its stop, which a crash must not reuse.

    The server has removed the record already if the data files do not match it.
    """
    view = context.view
    context.startup.was_voter = view.votes(context.myself)
    if context.myself.owns_slots:
        context.startup.restart = Restart.UNCLEAN
        if view.clean_stop is not None and not context.is_durable:
            context.startup.restart = Restart.CLEAN
            view.resumed_offset = view.resumed_offset or view.clean_stop.offset
    if view.clean_stop is not None:
        view.clean_stop = None
        context.persist()
    elif context.myself.primary is not None:
        view.has_left_early |= _needs_final_offset(context, context.myself.primary)


def advance(context: Context) -> None:
    """Follow the changes of this node's role. Runs after every event."""
    view = context.view
    me = context.myself
    if view.state_ok or me.is_replica:
        context.startup.restart = None
    if view.resumed_offset and view.state_ok and me.is_primary:
        view.resumed_offset = 0
        context.persist()
    if me.primary is not None and me.primary.has_resumed:
        _set_unconfirmed_primary(context, is_unconfirmed=True)
    if context.topology_changed and view.votes(me) != context.startup.was_voter:
        context.startup.was_voter = view.votes(me)
        if context.startup.was_voter and not context.is_durable:
            _doubt_unheard_primaries(context)


def _set_unconfirmed_primary(context: Context, *, is_unconfirmed: bool) -> None:
    if context.view.has_unconfirmed_primary != is_unconfirmed:
        context.view.has_unconfirmed_primary = is_unconfirmed
        context.persist()


def leave_unconfirmed_primary(context: Context) -> None:
    """Mark our copy as outdated, because it is from a primary that has turned out to be replaced.

    Until we sync, we report the least offset that shows data. A successor that was empty at its clean stop
    would yield to a greater offset than its own.
    """
    context.myself.is_outdated = True
    context.view.resumed_offset = 1
    _set_unconfirmed_primary(context, is_unconfirmed=False)


def _doubt_unheard_primaries(context: Context) -> None:
    """On a new voter: assume that each primary which it has not heard has run again without its replicas.

    Nor can it rule out that one of those has requested votes before it started (see open_elections.py).
    """
    for primary in context.view.others():
        if primary.owns_slots and not primary.data_received_ms:
            primary.final_offset = None
            for replica in primary.replicas:
                if not replica.is_myself:
                    replica.missed_offset = UNKNOWN_OFFSET
                    replica.requested_votes_ms = context.now_ms
            context.persist(fsync=True)


def record_sync(context: Context) -> None:
    """Note that this replica follows its primary's stream again."""
    context.startup.has_synced = True
    if not context.primary_link_up:
        context.startup.sync_offset = max(context.offset, context.myself.shard_primary.replication_offset)
    if context.view.resumed_offset:
        context.view.resumed_offset = 0
        context.persist()
    _forget_own_absence(context)


def _forget_own_absence(context: Context) -> None:
    if context.view.has_left_early or context.myself.missed_offset is not None:
        context.view.has_left_early = False
        context.myself.missed_offset = None
        context.persist()


def save_offset_after_sync(context: Context) -> None:
    """Save nodes.conf once this replica is beyond the offset of its latest sync. Runs periodically.

    A voter that was down at that time still has a missed offset. After a crash, only nodes.conf can show it
    that our AOF is beyond that.
    """
    sync_offset = context.startup.sync_offset
    if sync_offset is not None and (context.view.recent_offset or 0) > sync_offset:
        context.startup.sync_offset = None
        context.persist()


# Other nodes


def receive_header(context: Context, sender: Node, header: Header, link: Link) -> None:
    """Record a primary's final offset, or delete it when the primary runs again.

    A packet on an older link may be from before the stop.
    """
    if sender is context.myself.primary and header.cluster_ok and header.replica_of is None:
        _set_unconfirmed_primary(context, is_unconfirmed=False)
    if MessageFlag.STOPPED in header.message_flags:
        sender.final_offset = header.replication_offset
        sender.stopped_ms = context.now_ms
        if sender is context.myself.primary:
            _forget_own_absence(context)  # the final offset now tells exactly
        context.persist()
    elif sender.final_offset is not None and link.created_ms >= sender.stopped_ms:
        if sender is context.myself.primary and is_behind(context):
            context.myself.missed_offset = sender.final_offset  # we still lack those writes until we sync
        for replica in sender.replicas:
            replica.reports_sync = False  # that was with the former process, and the replica may be gone
        sender.final_offset = None
        context.persist(fsync=True)


def record_missed_offsets(context: Context) -> None:
    """Set the missed offset of each absent replica, and delete it for the others. Runs periodically.

    Only a packet that has arrived during the absence counts. When a primary crashes, its replicas are out of
    sync too, but have missed nothing.
    """
    if context.is_durable:
        return
    for node in context.view.others():
        if node.is_replica and _is_absent(node):
            node.absent_since_ms = node.absent_since_ms or context.now_ms
            continue
        node.absent_since_ms = 0
        if node.missed_offset is not None and not node.is_failing:
            node.missed_offset = None
            context.persist()
    for replica, primary in _absent_replicas(context):
        if primary.data_received_ms > replica.absent_since_ms:
            if replica.missed_offset is None:
                context.persist(fsync=primary.has_resumed)
            replica.missed_offset = primary.replication_offset


def _absent_replicas(context: Context, *, at_stop: bool = False) -> list[tuple[Node, Node]]:
    """Return each absent replica with its shard's owner, unless that has stopped.

    The owner need not be the replica's primary, because an absent replica misses failovers. At our stop, a
    closed link counts too, since we will not see what becomes of it.
    """
    view = context.view
    replicas = [node for node in view.others() if node.primary is not None]
    absent = [node for node in replicas if _is_absent(node) or (at_stop and not view.has_live_link(node))]
    if not absent:
        return []
    owners = {node.shard_id: node for node in view.others() if node.owns_slots and node.final_offset is None}
    return [(node, owners[node.shard_id]) for node in absent if node.shard_id in owners]


def _is_absent(replica: Node) -> bool:
    """Whether a replica is down or out of sync. One that only we cannot reach may be neither."""
    return not replica.reports_sync or replica.fail or bool(replica.refused_ms)


# Elections


def is_behind(context: Context) -> bool:
    """Whether our primary has stopped at another offset than ours, and we have not synced since.

    A greater offset is no better. It belongs to a history that the primary has lost in an earlier crash.
    """
    if context.myself.missed_offset is not None:
        return True
    primary = context.myself.primary
    return primary is not None and primary.final_offset not in (None, context.reported_offset)


def has_lost_offset(context: Context) -> bool:
    """Whether a crash has left this replica without an offset to compare. A single shard needs none."""
    return not (context.offset or context.startup.has_synced or context.settings.single_shard)


def own_vote(context: Context, checks: MessageFlag) -> set[str]:
    """Return our vote for our own request with these flags. If we left early, we know no final offset."""
    return set() if MessageFlag.LEFT_EARLY in checks else context.own_vote


def checks_to_request(context: Context, *, is_late: bool) -> MessageFlag:
    """Return the flags that ask the voters to check our offset. `is_late` if we were not in sync lately."""
    flags = MessageFlag.CHECK_OFFSET
    if not context.startup.has_synced or (is_late and not context.settings.single_shard):
        flags |= MessageFlag.RESTARTED
    if context.view.has_left_early or (is_late and _may_have_saved_more(context)):
        flags |= MessageFlag.LEFT_EARLY
    return flags


def has_final_offset(primary: Node, header: Header) -> bool:
    """Whether a request for votes proves that its sender has all that the stopped primary has."""
    is_checked = MessageFlag.CHECK_OFFSET in header.message_flags
    return is_checked and header.replication_offset == primary.final_offset


def reason_to_deny(candidate: Node, primary: Node, header: Header) -> str | None:
    """Return the refusal for a candidate that lacks writes of its primary, or may lack some.

    A final offset below the candidate's is obsolete: the primary has run again while we were down.
    """
    flags = header.message_flags
    offset = header.replication_offset
    if MessageFlag.CHECK_OFFSET not in flags or offset == primary.final_offset:
        return None
    if primary.final_offset is not None and offset < primary.final_offset:
        return BEHIND
    if MessageFlag.LEFT_EARLY in flags:
        return LEFT_EARLY
    has_missed = candidate.missed_offset is not None and offset <= candidate.missed_offset
    return MISSED if has_missed and MessageFlag.RESTARTED in flags else None
