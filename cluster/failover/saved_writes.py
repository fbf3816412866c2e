"""A failover that Redis would not make keeps on a disk what the primary had in its snapshot.

How it arises: a primary saves a snapshot and crashes. Its replica may lack writes of that file, or have them
only in memory, and crash too.
Why it matters: in Redis, the primary would restart with those writes. Here it would discard them, to follow a
successor that has lost them.
The rule:
- A primary moves its shard's record to the position of each snapshot. The voters pass that on to a replica
  that was cut off, ahead of the failure reports that it needs.
- An early winner whose own files do not cover the record holds its votes until it has saved. So does the
  replica to which a primary with old data yields (see empty_restart.py). Either drops its votes if the
  primary answers again. A primary that has restarted then yields, if the replica has newer writes.
- A primary that is cut off can tell nobody. So its permission to replace it early is a *failover lease*,
  which lasts a node timeout from each ping that it has answered. It reports a save as complete only once its
  replicas or enough voters have the record, or the leases have expired.
Why it ends: both nodes wait for at most a node timeout.

Durable mode needs none of this, because its terms know who has each acknowledged write.
"""

from __future__ import annotations

from shoal.cluster.health import leader, records
from shoal.cluster.membership import pings
from shoal.cluster.state import positions
from shoal.cluster.state.context import Context
from shoal.cluster.state.node import Node
from shoal.cluster.state.positions import Order

# The primary


def _must_announce(context: Context) -> bool:
    """Whether a replica could replace this node early, and so has to know of its snapshots."""
    is_replaceable = leader.leads(context) and bool(context.myself.replicas)
    return is_replaceable and context.settings.allows_early_replacement and not context.is_durable


def announce_snapshot(context: Context) -> None:
    """Publish the position of a new snapshot, with a ping behind it, whose reply confirms it."""
    if not _must_announce(context):
        return
    leader.update_position(context)
    leader.advance(context)
    for node in context.view.others():
        if node.primary is context.myself or context.view.votes(node):
            pings.send_ping(context, node)


def is_snapshot_known(context: Context, taken_ms: int, now_ms: int) -> bool:
    """Whether no replica can take over early any more without knowing of the snapshot from `taken_ms`."""
    if not _must_announce(context) or now_ms >= taken_ms + context.settings.node_timeout_ms:
        return True

    def may_have_missed_it(node: Node) -> bool:
        return not node.is_myself and node.contact.answered_ping_ms < taken_ms

    # A replica that has timed out or closed its links has no lease. Such a voter may still vote.
    replicas = context.myself.replicas
    holders = [node for node in replicas if context.view.has_live_link(node) and not node.is_failing]
    has_uninformed_replica = any(map(may_have_missed_it, holders))
    return not (has_uninformed_replica and context.view.is_majority_where(may_have_missed_it))


# The replica


def may_have_missed_snapshot(context: Context, primary: Node) -> bool:
    """Whether our lease had expired when we saw the primary's exit."""
    exit_ms = primary.connection.refused_ms
    assert exit_ms is not None, "it has exited"
    is_expired = exit_ms >= primary.contact.answered_ping_ms + context.settings.node_timeout_ms
    return is_expired and context.settings.fast_failover == "auto" and not context.is_durable


def must_save_first(context: Context, primary: Node) -> bool:
    """Whether a winner must save before it takes over, because Redis would have kept its primary."""
    if primary.failure.is_self_declared:
        has_old_data = primary.replication_offset > 0 and not context.is_durable
        has_time = context.now_ms < context.election.requested_ms + context.settings.node_timeout_ms
        return has_old_data and has_time and not context.has_current_files
    is_early = primary.failure.is_in_restart_grace and not context.manual.active
    return is_early and context.settings.fast_failover == "auto" and _are_files_behind(context, primary)


def is_primary_back(context: Context, primary: Node) -> bool:
    """Whether our primary has answered a ping or been re-elected during a provisional attempt.

    It is then about to take writes, which a later win of ours would discard.
    """
    election = context.election
    if not election.is_provisional:
        return False
    has_answered = primary.link is not None and primary.link.answers_ping_after(election.requested_ms)
    return has_answered or primary.config_epoch > election.epoch


def must_save_as_successor(context: Context, primary: Node) -> bool:
    """Whether a successor must save at once. A primary that hands over may be about to save all and stop."""
    has_unsaved_writes = not (context.is_durable or context.has_current_files)
    is_handover = context.manual.active and not primary.is_volatile
    return (is_handover and has_unsaved_writes) or _are_files_behind(context, primary)


def _are_files_behind(context: Context, primary: Node) -> bool:
    """Whether a restart could cost this replica writes that its primary has in a snapshot."""
    if context.is_durable or primary.is_volatile or context.has_current_files:
        return False
    record = records.of_primary(context)
    saved = context.dataset.saved_segments()
    return record is None or positions.compare(saved, record.position) is not Order.COVERS
