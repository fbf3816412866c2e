"""A primary that an election has outranked is elected again before it takes a write.

How it arises: a replica collects votes while its primary is away, and stalls or exits. The primary returns.
Why it matters: the replica may have won, or may still win. Its greater epoch would then depose the primary,
and discard whatever that has acknowledged meanwhile.
The rule: the primary requests votes in a later epoch, as a replica would. Each voter sends the shard's record
ahead of its vote, so the primary learns if the other node has opened it. If not, that node has no writes,
and can no longer get any: it is outranked in turn.
Why it ends: voters refuse only a claim that is outdated, and then correct it.
"""

from __future__ import annotations

from shoal.cluster.bus.messages import FailoverAuthRequest, MessageFlag
from shoal.cluster.effects import Level
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import cluster_state, leader, records
from shoal.cluster.membership import pings
from shoal.cluster.slot_owners import epochs
from shoal.cluster.state.context import Election
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node
from shoal.cluster.state.stop_records import Restart
from shoal.cluster.voters import absent_owners, reconfiguration

RIVAL_WAIT_MS = 500
"""How long a candidate has to announce its win, such as after CLUSTER FAILOVER FORCE."""
FIRST_RETRY_MS = 200


def advance(context: FailoverContext) -> None:
    """Request votes, or take the epoch that they have given us. Runs after every event on a primary."""
    election = context.election
    if not leader.is_outranked(context):
        if election.requested:
            context.election = Election()
    elif not _may_run(context):
        return
    elif election.requested and _has_won(context, election.votes[election.epoch] & election.voters):
        _win(context, election.epoch)
    elif context.now_ms >= election.repeat_at_ms and not _awaits_rival(context):
        _request_votes(context)


def _may_run(context: FailoverContext) -> bool:
    """Whether we reach a majority, and no replica is about to take over or has the better claim to.

    After a crash, a replica may have more than our files. Its election gets as long as it would in Redis.
    """
    view = context.view
    has_crashed = context.startup.restart is Restart.UNCLEAN
    if has_crashed and (view.refuses_psync or context.now_ms < cluster_state.writable_at_ms(context)):
        return False
    if (context.manual.active and not _has_successor_exited(context)) or records.awaited_leader(context):
        return False
    return view.is_majority_where(lambda node: node.is_working)


def _awaits_rival(context: FailoverContext) -> bool:
    return context.now_ms < context.election.rival_ms + RIVAL_WAIT_MS and not _has_successor_exited(context)


def _has_successor_exited(context: FailoverContext) -> bool:
    """Whether the replica of our manual failover has exited, and we have read all its packets.

    We may be about to stop too. After a restart, we could no longer tell that it has not won.
    """
    replica = context.manual.replica
    return replica is not None and replica.connection.is_refused and not context.view.has_live_link(replica)


def _has_won(context: FailoverContext, voters: set[str]) -> bool:
    """Whether we have a majority, and no winner can have had one without any of these voters.

    If the primaries vote, a winner has had our vote.
    """
    view = context.view
    if not view.is_majority(voters | context.own_vote):
        return False
    if all(view.voters.groups) or all(_cannot_win(context, node) for node in context.myself.replicas):
        return True
    return not view.is_majority_where(lambda node: node.id not in voters)


def _cannot_win(context: FailoverContext, replica: Node) -> bool:
    """Whether a replica has answered since our request, or failed while we would have heard it win."""
    if replica.link is not None and replica.link.answers_ping_after(context.election.requested_ms - 1):
        return True
    return context.startup.restart is not Restart.CLEAN and (
        replica.is_failing or replica.connection.is_refused
    )


def _request_votes(context: FailoverContext) -> None:
    """Ask in a new epoch. The wait until the next attempt grows, up to a node timeout."""
    view = context.view
    election = context.election
    waited_ms = context.now_ms - (election.requested_ms or context.now_ms)
    wait_ms = min(waited_ms, context.settings.node_timeout_ms) + FIRST_RETRY_MS
    election.requested_ms = context.now_ms
    election.repeat_at_ms = context.now_ms + wait_ms + context.rng.randrange(FIRST_RETRY_MS)
    election.epoch = epochs.next_epoch(context)
    election.votes = {election.epoch: set()}
    election.voters = view.voter_ids
    view.last_vote_epoch = election.epoch
    records.note_request(context, context.myself, election.epoch)
    context.log(Level.NOTICE, f"Asking to be re-elected in epoch {election.epoch}.")
    context.record_own(Kind.ELECTION, f"asked for votes to keep its role in epoch {election.epoch}")
    reconfiguration.introduce_candidate(context)
    absent_owners.send_before_request(context)
    context.broadcast(FailoverAuthRequest(context.header(MessageFlag.RECENT)))
    for replica in context.myself.replicas:
        pings.send_ping(context, replica)


def _win(context: FailoverContext, epoch: int) -> None:
    context.election = Election()
    context.log(Level.NOTICE, f"configEpoch set to {epoch} after re-election")
    context.record_own(Kind.ELECTION, f"was re-elected in epoch {epoch}")
    epochs.set_own(context, epoch)
    pings.broadcast_pong(context)
