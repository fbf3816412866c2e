"""The candidate's side of an election: a replica waits its turn, requests votes and replaces its primary.

The voter's side is in voting.py.
"""

from __future__ import annotations

from math import inf

from shoal.cluster.bus.messages import Fail, FailoverAuthRequest, Header, MessageFlag, MessageType
from shoal.cluster.durable import isolated_primary, missing_directive, terms
from shoal.cluster.effects import Level, SaveSnapshot
from shoal.cluster.failover import saved_writes, successors, unsaved_win, volatile_nodes, voting
from shoal.cluster.failover.context import FailoverContext
from shoal.cluster.health import copy_status, data_age, leader, records, replica_progress
from shoal.cluster.health.copy_status import CopyStatus, Takeover
from shoal.cluster.membership import failure_detection, pings
from shoal.cluster.slot_owners import (
    dropped_slots,
    epochs,
    inherited_handoffs,
    old_files,
    open_slots,
    own_role,
)
from shoal.cluster.slot_owners.context import Promotion
from shoal.cluster.state.context import Context, Election
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node
from shoal.cluster.state.shard_records import ShardRecord
from shoal.cluster.voters import absent_owners, reconfiguration

MAXIMUM_BASE_DELAY_MS = 500
BASE_DELAY_DIVISOR = 30
RANK_DELAY_MS = 1000
SHARD_RANK_DELAY_MS = 500
SHARD_RANK_DELAY_MS_PER_NODE = 30
"""An election involves every node, so in a large cluster it takes longer than the usual delay."""
RETRY_FACTOR = 2
REPEAT_DELAY_MS = 100
MAX_REQUESTS = 5
REPEAT_REASON_MS = 10_000


def advance(context: FailoverContext) -> None:
    """Start, continue or abandon this replica's election. Runs after every event.

    A live primary is replaced too if it is stale: it has restarted with an old nodes.conf, or cannot lead or
    reach its durable shard. It is not marked FAIL, so the request is forced, as in a manual failover.
    """
    primary = context.myself.primary
    if primary is not None and saved_writes.is_primary_back(context, primary):
        _leave_role_to(context, primary)
    manual = context.manual
    # Check the deadline here instead of in the next tick. A process that was suspended reads its queued votes
    # first, and by then the primary may be accepting writes again.
    is_manual = manual.can_start and manual.replica is None and context.now_ms < manual.until_ms
    is_primary_stale = terms.is_primary_behind(context) or old_files.must_be_replaced(primary)
    is_primary_stale = is_primary_stale or isolated_primary.must_be_replaced(context)
    terms.withdraw(context)
    if primary is None or not (is_primary_stale or _needs_failover(context, primary, is_manual)):
        _abandon_attempt(context)
        return
    if reason := _reason_not_to_run(context, is_manual):
        _log_obstacle(context, reason)
        context.record_own(Kind.NO_ELECTION, f"cannot take over: {reason}")
        _abandon_attempt(context)
        return
    if context.now_ms >= retry_at_ms(context):
        _schedule(context, is_manual)
    election = context.election
    if not election.requested:
        election.turn_ms = _turn_at_ms(context)
        if context.now_ms < start_at_ms(context):
            _log_obstacle(context, "waiting the delay before a new failover can start")
        elif terms.may_take_over(context):
            _request_votes(context, primary, is_manual or is_primary_stale)
    elif context.now_ms >= election.requested_ms + context.settings.vote_wait_ms:
        _log_obstacle(context, "the failover attempt expired")
        votes = f"{len(election.votes[election.epoch])} of {context.view.quorum} required votes"
        context.record_own(Kind.NO_ELECTION, f"timed out in epoch {election.epoch} with {votes}")
    elif not terms.may_take_over(context):
        _log_obstacle(context, "waiting for a new term")
    elif epoch := _won_epoch(context, primary, is_manual):
        if _have_voters_changed(context):
            election.votes.clear()
            _request_votes(context, primary, is_manual or is_primary_stale)
        elif saved_writes.must_save_first(context, primary):
            election.is_provisional = True
            context.emit(SaveSnapshot())
        else:
            _win(context, primary, epoch)
    elif _should_ask_again(context, primary, is_manual):
        _request_votes(context, primary, is_manual or is_primary_stale)
    else:
        _log_obstacle(context, "waiting for votes")


def _needs_failover(context: Context, primary: Node, is_manual: bool) -> bool:
    """Whether our primary is to be replaced by request, or has failed and has slots or a handoff.

    A Redis primary notices a failover only by the loss of its slots.
    """
    if is_manual and primary.runs_shoal:
        return True
    if not (primary.fail or is_manual):
        return False
    return bool(context.view.handoffs) or dropped_slots.has_any_to_take(context, primary)


def can_start(context: FailoverContext) -> bool:
    """Whether this replica would start an election if its primary failed now."""
    return _reason_ineligible(context) is None and context.now_ms >= retry_at_ms(context)


def _should_ask_again(context: Context, primary: Node, is_manual: bool) -> bool:
    """Whether to request votes in another epoch, without waiting for the attempt to expire.

    How it arises: the replicas of two shards ask in the same epoch, a voter has already left our epoch, or
    we claimed a slot that had just moved. Or our primary is back without its data, and can vote now. Voters
    send no refusals.
    Why it matters: the next attempt is four node timeouts away.
    The rule: once we see a sign of one of these, we ask again after a short random wait. A voter may vote
    for the same replica again. Redis does not, so late votes still count, each for its own epoch.
    A manual failover asks again only if it is forced, and we have learned a newer claim of our primary.
    Why it ends: the wait doubles each time, and an attempt has only a few requests.
    """
    election = context.election
    has_claim_changed = election.claim != (primary.config_epoch, primary.slot_bits)
    if is_manual:
        may_be_denied = has_claim_changed and context.manual.is_forced
    else:
        is_epoch_taken = election.rival_epoch >= election.epoch or context.view.current_epoch > election.epoch
        may_be_denied = has_claim_changed or is_epoch_taken or primary.failure.is_self_declared
    return may_be_denied and len(election.votes) < MAX_REQUESTS and context.now_ms >= election.repeat_at_ms


def record_rival(context: Context, header: Header) -> None:
    """Handle another replica's request for votes."""
    context.election.rival_epoch = max(context.election.rival_epoch, header.current_epoch)
    context.election.rival_ms = context.now_ms


def _abandon_attempt(context: Context) -> None:
    """Drop the attempt. If it requested votes, keep it until voters may vote on this shard again."""
    if not (context.election.started_ms or context.election.rival_ms):
        return
    if not context.election.requested or context.now_ms >= retry_at_ms(context):
        context.election = Election()


def give_up(context: Context) -> None:
    """Drop our votes, because our primary is back from a clean stop.

    A manual failover ends too, because its pause has ended with the restart. FORCE needs no pause.
    """
    if not context.manual.is_forced:
        context.end_manual_failover()
        context.election = Election()


def _leave_role_to(context: Context, primary: Node) -> None:
    """Drop our votes, and the FAIL flag for which we would ask again."""
    context.end_manual_failover()
    context.election = Election()
    if primary.is_failing:
        failure_detection.mark_recovered(context, primary)


def reconsider(context: Context, record: ShardRecord) -> None:
    """Drop the votes that we have requested under an earlier record, if the new one allows further writes.

    A paused primary publishes nothing. So a new version also shows that a manual failover is over.
    """
    if context.myself.is_primary or record.is_closed or record.is_saved:
        return
    if context.manual.primary_offset is not None:
        give_up(context)
    elif not context.manual.active and copy_status.needs_check(context) and not context.election.needs_check:
        context.election = Election()


def _reason_not_to_run(context: FailoverContext, is_manual: bool) -> str | None:
    """Explain why this replica must not run for election now, or return None.

    When a durable cluster starts node by node, a replica may have to replace its primary before the voters
    are up. A request that they miss would be repeated only after four node timeouts.
    """
    if is_manual and not context.lacks_durable_directive:
        return _reason_bound(context)
    if reason := _reason_ineligible(context):
        return reason
    if not context.is_durable or context.election.requested:
        return None
    if context.view.is_majority_where(lambda node: node.connected):
        return None
    return f"a majority of the {context.view.voters.name} is not connected"


def _reason_bound(context: Context) -> str | None:
    """Return an obstacle if our recent vote for a sibling keeps us from voting for ourselves."""
    is_bound = context.own_vote and voting.bound_to_sibling_ms(context, context.myself)
    return "this replica has voted for another one" if is_bound else None


def _reason_ineligible(context: FailoverContext) -> str | None:
    """Explain why this replica's configuration, vote or data rules out an automatic failover."""
    if context.lacks_durable_directive:
        return missing_directive.LACKS_DIRECTIVE
    if context.settings.replica_no_failover:
        return "this replica is configured not to fail over"
    if reason := _reason_bound(context):
        return reason
    if copy_status.may_lead(context, _kind_of_election(context)) or volatile_nodes.is_shard_empty(context):
        return None
    return copy_status.of(context).value


def _kind_of_election(context: Context) -> Takeover:
    """Return the kind of election that this replica would run, also against a live but stale primary."""
    kind = copy_status.kind_of_election(context)
    if terms.is_primary_behind(context):
        return Takeover.DURABLE_ELECTION
    if kind is Takeover.ELECTION and old_files.must_be_replaced(context.myself.primary):
        return Takeover.UNCHECKED_ELECTION
    return kind


def start_at_ms(context: Context) -> int:
    """Return when this replica will request votes, given its current rank.

    How it arises: all replicas of a failed primary learn of the failure at about the same time, and several
    primaries may fail at once.
    Why it matters: without a delay, they request votes in the same epoch. Each voter has one vote per epoch,
    so the vote splits, and the next attempt is several node timeouts away.
    The rule: the delay has three parts.
    - A short, partly random wait lets the FAIL message and the replicas' offsets spread. It ends as soon as
      every reachable sibling has reported the failure, and with it its offset.
    - Half a second per failed shard with a smaller primary id puts simultaneous failovers in different
      epochs. See `_shard_delay_ms`.
    - After those, one second per sibling with more data lets the most up-to-date replica go first.
    Why it ends: ranks are recomputed during the wait, so our turn comes as soon as the shard ahead of ours
    has a new primary. The number of nodes bounds the ranks.

    Source: Redis Cluster specification, "Replica election and promotion"; Valkey 8.1 and 9.0.
    """
    election = context.election
    if context.manual.active and context.manual.can_start:
        return election.started_ms
    return _turn_at_ms(context) + election.rank * RANK_DELAY_MS


def _turn_at_ms(context: Context) -> int:
    """Return when the best replica of our shard may request votes.

    A wait that is cut short ends now, not in the past. Otherwise the delays of all ranks would be over too,
    and a replica with less data could win.
    """
    election = context.election
    jitter_ms = 0 if knows_final_offsets(context) else election.jitter_ms
    due_ms = election.started_ms + jitter_ms + _shard_delay_ms(context)
    waited_until_ms = min(election.turn_ms, context.now_ms)
    return max(due_ms, waited_until_ms)


def retry_at_ms(context: Context) -> float:
    """When a new attempt may start: now if there is none, otherwise once voters may vote again."""
    election = context.election
    if not election.started_ms:
        return 0
    if not election.requested:
        return inf
    return election.requested_ms + RETRY_FACTOR * context.settings.vote_wait_ms


def deadline_ms(context: Context) -> float:
    """When `advance` must run next if no event arrives."""
    if not context.election.started_ms or context.myself.primary is None:
        return inf
    if context.durable_state is not None and context.durable_state.waiting_since_ms:
        return inf
    return retry_at_ms(context) if context.election.requested else start_at_ms(context)


def _schedule(context: Context, is_manual: bool) -> None:
    """Begin an attempt. Unless it is manual, choose its delay and send our offset to the siblings."""
    siblings = _reachable_siblings(context)
    context.election = Election(started_ms=context.now_ms)
    if is_manual:
        return
    if siblings:
        base = min(MAXIMUM_BASE_DELAY_MS, context.settings.node_timeout_ms // BASE_DELAY_DIVISOR)
        context.election.jitter_ms = base + context.rng.randrange(base + 1)
    context.election.rank = _rank(context)
    delay = start_at_ms(context) - context.now_ms
    context.log(
        Level.NOTICE,
        f"Start of election delayed for {delay} milliseconds "
        f"(rank #{context.election.rank}, offset {context.offset}).",
    )
    for sibling in siblings:
        pings.send_ping(context, sibling, MessageType.PONG)


def update_rank(context: Context) -> None:
    """Recompute our rank after an offset changed. During the wait, the rank can only get worse."""
    election = context.election
    if election.started_ms and not election.requested and not context.manual.can_start:
        election.rank = max(election.rank, _rank(context))


def knows_final_offsets(context: Context) -> bool:
    """Whether all reachable siblings have lost the primary too, so that their ranks no longer change."""
    return all(sibling.failure.has_lost_primary for sibling in _reachable_siblings(context))


def _reachable_siblings(context: Context) -> list[Node]:
    primary = context.myself.primary
    replicas = primary.replicas if primary is not None else []
    return [node for node in replicas if not node.is_myself and not node.is_failing]


def _rank(context: Context) -> int:
    """Count the siblings that go first: those with more data, or with as much and a smaller id.

    A working disk comes before the id. In a single shard, so does `replica-priority`. Neither outweighs data.

    A replica that has not been in sync with its primary since it started or was demoted goes after all
    others. Its offset may count writes that the shard has discarded, so it cannot be compared with theirs.
    """
    siblings = [node for node in _reachable_siblings(context) if not node.nofailover]
    rank = successors.own_rank(context, siblings)
    if siblings and context.primary_last_seen_ms is None:
        rank += len(siblings) + 1
    return rank


def _shard_delay_ms(context: Context) -> int:
    """How long to let the failed shards that go before ours hold their elections.

    Each rival's request restarts the wait. Otherwise, if elections are slow, all delays run out together, and
    the candidates split the vote until their attempts expire. Rivals can add at most `vote_wait_ms`.
    """
    if not (rank := _shard_rank(context)):
        return 0
    election = context.election
    yielded_ms = min(max(election.rival_ms - election.started_ms, 0), context.settings.vote_wait_ms)
    running_election_ms = max(SHARD_RANK_DELAY_MS, SHARD_RANK_DELAY_MS_PER_NODE * len(context.view.nodes))
    return yielded_ms + running_election_ms + (rank - 1) * SHARD_RANK_DELAY_MS


def _shard_rank(context: Context) -> int:
    """Count the failing shards that have a candidate and go before ours."""
    mine = context.myself.primary
    return sum(
        node.owns_slots and node.id < mine.id and any(map(_may_run, node.replicas))
        for node in context.view.failing
        if mine is not None and node is not mine
    )


def _may_run(replica: Node) -> bool:
    """Whether another shard's replica may hold an election, as far as we know."""
    return not (replica.is_failing or replica.nofailover or replica.data_age.is_outdated)


def _log_obstacle(context: FailoverContext, reason: str) -> None:
    """Log why the failover cannot proceed. Repetitions are rate-limited."""
    if context.logged_obstacle == reason and context.now_ms - context.logged_obstacle_ms < REPEAT_REASON_MS:
        return
    context.logged_obstacle = reason
    context.logged_obstacle_ms = context.now_ms
    context.log(Level.NOTICE, f"Currently unable to failover: {reason}.")


def _request_votes(context: Context, primary: Node, is_forced: bool) -> None:
    """Request votes from all nodes in a new epoch, which is saved before it is announced.

    A voter must itself have marked the primary FAIL. That message may still be in transit on another link, so
    we send it again just before the request. A voter that reaches the primary ignores the repetition.

    Running in an epoch counts as voting in it. Otherwise the winner, now a primary, could help a second
    replica win the same epoch: in a manual failover the old primary votes too, so there are enough votes for
    two winners.
    """
    epoch = epochs.next_epoch(context)
    context.view.last_vote_epoch = epoch
    election = context.election
    wait_ms = REPEAT_DELAY_MS << len(election.votes)
    election.repeat_at_ms = context.now_ms + wait_ms + context.rng.randrange(wait_ms)
    election.requested_ms = election.requested_ms or context.now_ms
    election.epoch = epoch
    election.is_provisional |= is_forced and primary.failure.is_self_declared
    election.needs_check = not is_forced and copy_status.needs_check(context)
    election.votes[epoch] = context.own_vote | old_files.vote_of(context, primary)
    if context.own_vote:
        records.note_request(context, context.myself, epoch)
    election.voters = context.view.voter_ids
    election.claim = primary.config_epoch, primary.slot_bits
    context.log(Level.NOTICE, f"Starting a failover election for epoch {epoch}.")
    context.record_own(Kind.ELECTION, f"asked for votes to replace {primary.id} in epoch {epoch}")
    reconfiguration.introduce_candidate(context)
    absent_owners.send_before_request(context)
    was_chosen_by_primary = is_forced and primary.failure.is_self_declared
    if primary.fail and not was_chosen_by_primary:  # a FAIL would make the other replicas run too
        context.broadcast(Fail(context.header(MessageFlag.REPEATED), primary.id))
    flags = MessageFlag.FORCE_ACK if is_forced else MessageFlag.NONE
    if not election.needs_check:
        flags |= MessageFlag.RECENT  # we vouch for the age of our data ourselves
    context.broadcast(FailoverAuthRequest(context.header(flags)))


def receive_vote(context: Context, sender: Node, header: Header) -> None:
    """Count a vote for the current attempt, once per epoch and voter."""
    if context.view.votes(sender) and header.current_epoch in context.election.votes:
        context.election.votes[header.current_epoch].add(sender.id)


def _won_epoch(context: Context, primary: Node, is_manual: bool) -> int:
    """The greatest epoch with a majority, or 0. A claim with it must beat the primary's, which may be new.

    If the shard's record is what lets us run, we need voters that would have its newest version. A replica
    that is in sync needs none, and so is elected whenever it would be in Redis.
    """
    view = context.view
    doubted = set()
    is_ordinary = not is_manual and _kind_of_election(context) is Takeover.ELECTION
    if is_ordinary and not data_age.was_in_sync_lately(context):
        others = [node for node in view.others() if node is not primary]
        doubted = {node.id for node in others if records.may_have_lost_vote(view, node)}
    won = [epoch for epoch, voters in context.election.votes.items() if view.is_majority(voters - doubted)]
    return max((epoch for epoch in won if epoch > primary.config_epoch), default=0)


def _have_voters_changed(context: Context) -> bool:
    """Whether our majority needs a new voter, which those that voted earlier may not know of.

    They could form another majority with its predecessor. Redis would not vote a second time.
    """
    view = context.view
    election = context.election
    if context.is_durable or all(view.voters.groups) or records.is_mixed(view):
        return False
    return not any(view.is_majority(voters & election.voters) for voters in election.votes.values())


def _win(context: FailoverContext, primary: Node, epoch: int) -> None:
    """Take the epoch in which a majority has voted for us as our config epoch, and replace the primary."""
    assert epoch <= context.view.last_vote_epoch, "a winner cannot vote for another node in its epoch"
    context.log(Level.NOTICE, "Failover election won: I'm the new master.")
    context.log(Level.NOTICE, f"configEpoch set to {epoch} after successful failover")
    context.record_own(Kind.ELECTION, f"won the election in epoch {epoch}")
    unsaved_win.prepare(context)
    epochs.set_own(context, epoch)
    replace_primary(context, primary, may_undo=not context.is_durable)


def take_over(context: FailoverContext, primary: Node) -> None:
    """Replace our primary without votes, for CLUSTER FAILOVER TAKEOVER or a disaster recovery."""
    epochs.set_own(context, epochs.next_epoch(context))
    terms.begin_takeover(context)
    inherited_handoffs.spare_unconfirmed(context)
    inherited_handoffs.doubt_unless_in_sync(context, primary)
    replace_primary(context, primary)


def _has_all_writes(context: Context) -> bool:
    """Whether we have all that our primary wrote before its pause, or before it closed the record."""
    if context.manual.can_start:
        return context.manual.primary_offset == context.offset
    return copy_status.of(context) is CopyStatus.COMPLETE


def replace_primary(context: FailoverContext, primary: Node, *, may_undo: bool = False) -> None:
    """Take over the primary's slots and announce it. The caller must have set a winning config epoch.

    The `Promotion` lets us later take the slots that the old primary has imported without our knowledge. It
    lists the nodes of other shards, whose slots we must never take that way.
    """
    assert primary is context.myself.primary, "a replica replaces only its own primary"
    context.election = Election()
    context.has_won_early = primary.failure.is_in_restart_grace or primary.failure.is_self_declared
    outsiders = frozenset(
        node
        for node in context.view.others()
        if node.shard_primary.owns_slots and node.shard_primary is not primary
    )
    context.promotion = Promotion(context.myself.config_epoch, primary, outsiders)
    inherited_handoffs.spare_unclaimed(context)
    inherited_handoffs.inherit_doubts(context, primary)
    dropped_slots.leave_out(context, primary)
    slots = primary.slot_bits
    replica_progress.note_predecessor(context, primary)
    has_all_writes = _has_all_writes(context)
    must_save = saved_writes.must_save_as_successor(context, primary)
    own_role.become_primary(context, has_all_writes=has_all_writes, may_undo=may_undo)
    if must_save:
        context.emit(SaveSnapshot())  # after a crash, our files would replace the primary's
    context.view.assign(slots, context.myself)
    open_slots.drop_stale_marks(context)
    leader.begin(context, primary, has_all_writes=has_all_writes)
    pings.broadcast_pong(context)
