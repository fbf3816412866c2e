"""Durable mode: only a node with every confirmed write may lead its shard.

How it arises: the voters of an election do not know which replica has which write.
A primary that restarts with old data needs no election at all.
Why it matters: the shard copies its primary's data, so a write that the primary lacks is lost everywhere.
The rule: a primary needs a term before it serves, and a replica needs one before it requests votes. To win a
term, a node collects promises from a takeover quorum of nodes that are not ahead of it. A node that has
promised a term confirms no write of an earlier one. With a layout, the term must also be agreed in the
fencing table, which fences a node that is behind the shard's last change of members.
Why it ends: the node with the greatest position can always win once it reaches a quorum. If that node is a
replica and its primary is alive but behind, it forces an election.

Terms are Raft's, and promises are those of Paxos. A node's position is like Raft's last log term and index.
It comes from the last marker in its replication stream, which also lists the shard's members.
docs/internals/durable-mode.md has the whole argument. `node/server/durable/` confirms the writes.
"""

from __future__ import annotations

from shoal.cluster import exchange
from shoal.cluster.bus.messages import Module
from shoal.cluster.durable import completeness, missing_directive, shard_nodes, takeover_quorum, term_fencing
from shoal.cluster.effects import Level
from shoal.cluster.exchange import QUESTION, REPORT
from shoal.cluster.slot_owners import own_role
from shoal.cluster.slot_owners.context import SlotContext
from shoal.cluster.state.context import Context
from shoal.cluster.state.history import Kind
from shoal.cluster.state.markers import NO_POSITION, NO_TERM, Marker, Persistence, Position, Term
from shoal.cluster.state.node import Node
from shoal.cluster.state.term_state import MODULE_ID, NO_SHARD, TermState, TermStatus
from shoal.cluster.voters import fencing

QUESTIONS_PER_RETRY = 5
"""A shard that waits is polled this much faster than `exchange.retry_ms`, so at most every 200 ms."""
MIN_PROPOSAL_TIMEOUT_MS = 1000
LOG_AFTER_MS = 2000


# Events


def apply_setting(context: Context) -> None:
    """Enter or leave durable mode, as `cluster-durable-replicas` says.

    A primary that is already running when the mode is turned on has all of its shard's writes.
    """
    state = context.durable_state
    has_directive = bool(context.settings.durable_replicas)
    if state is not None:
        had_directive = state.has_directive
        state.has_directive = has_directive
        if had_directive and not has_directive and not missing_directive.has_durable_primary(context, state):
            missing_directive.leave(context)
    elif has_directive:
        context.durable_state = TermState(context.myself.shard_id, context.marker)
        if context.myself.is_primary and not context.view.refuses_psync:
            context.durable_state.complete_at = NO_POSITION
    elif context.view.promised_term != NO_TERM:
        missing_directive.begin(context)


def record_marker(
    context: Context, marker: Marker | None, persistence: Persistence, noted: Marker | None
) -> None:
    """Record the dataset's last marker, and how it is persisted. Runs when replication has progressed.

    A full sync can move the dataset backwards. We then lack writes that we have confirmed, and are not
    complete until we have caught up. The first call decides whether the loaded files have all of them.
    """
    context.marker = marker
    state = context.durable_state
    if state is not None:
        if state.is_complete and state.marker is not None:
            state.complete_at = state.position
        state.set_dataset(marker, has_keys=state.has_keys)
        if state.persistence is None:
            completeness.restore(context, state, persistence, noted)
        state.persistence = persistence


def receive(context: SlotContext, sender: Node, message: Module) -> None:
    """Handle a peer's status, and reply with ours if it asks."""
    try:
        status = TermStatus.decode(message.payload)
    except ValueError:
        return
    if context.durable_state is None:
        missing_directive.begin_if_durable(context, sender, status)
    if (state := context.durable_state) is None:
        if message.kind == QUESTION:
            missing_directive.report_mode_off(context, sender)
    elif status.shard == state.shard:
        _record_status(context, state, sender, status)
        if message.kind == QUESTION:
            reply = _status(context, state, state.position)
            context.send(sender.link, Module(context.header(), MODULE_ID, REPORT, reply.encode()))
    else:
        state.statuses.pop(sender.id, None)
        if status.shard == NO_SHARD and not state.has_directive:
            state.have_left.add(sender.id)


def _record_status(context: SlotContext, state: TermState, sender: Node, status: TermStatus) -> None:
    """Store a status from our shard, and promise the sender's term if it may lead.

    The leader has every confirmed write. So its position tells a node that may have lost some, for example
    in a restart, how far it must catch up to count for a takeover quorum again (`complete_at`).
    """
    state.statuses[sender.id] = status
    state.have_left.discard(sender.id)
    state.quiet.pop(sender.id, None)
    state.answered.add(sender.id)
    is_eligible = status.is_leading or (status.wants_to_lead and status.position >= state.position)
    if is_eligible and status.promised.node == sender.id:
        _promise(context, state, status.promised)
    if status.is_leading and status.promised == context.view.promised_term:
        if state.complete_at is None:
            state.complete_at = max(status.position, (status.promised, 0))
        me = context.myself
        if not me.is_primary:
            state.awaits_leader = False
        if _is_replaced_without_slots(context, state, sender, status):
            own_role.become_replica(context, sender)


def _is_replaced_without_slots(context: Context, state: TermState, leader: Node, status: TermStatus) -> bool:
    """Whether this primary must follow the leader of its promised term, as no loss of slots would show.

    How it arises: TAKEOVER makes a node a primary before it has proposed a term, so the old one still leads.
    Why it matters: following that leader would undo the command.
    The rule: during a takeover, a node follows only a leader that is ahead of it.
    Why it is safe: the node confirms nothing until it has a term, which fences the old leader.
    Why it ends: the old leader promises that term, and follows by this rule.
    """
    me = context.myself
    is_taking_over = bool(state.force_at_ms) and status.position <= state.position
    return me.is_primary and not me.slot_count and leader.is_primary and not is_taking_over


def advance(context: SlotContext, state: TermState) -> None:
    """Try to win a term if we are a primary, then save and announce our state.

    Runs after every event, after the election.
    """
    me = context.myself
    if not state.has_directive and (
        me.shard_id != state.shard or missing_directive.may_leave(context, state)
    ):
        context.log(Level.NOTICE, "Durable mode has ended for this node.")
        missing_directive.leave(context)
        return
    if me.shard_id != state.shard:
        state = _enter_new_shard(context, state)
    if context.topology_changed or not state.nodes:
        shard_nodes.update(context, state)
    if state.marker is None:
        has_synced = context.has_shard_data and context.primary_last_seen_ms is not None
        has_keys = (me.is_primary or has_synced) and not context.dataset.is_empty()
        state.set_dataset(state.dataset_marker, has_keys=has_keys)
    term_of_data, _ = state.position
    _promise(context, state, term_of_data)
    if me.is_primary and state.has_directive:
        state.is_candidate = False
        has_won = _win_term(context, state)
        if state.force_at_ms:
            _continue_takeover(context, state, has_won)
    elif me.is_replica and not state.is_candidate:
        state.proposed = None
        state.won = None
        state.waiting_since_ms = 0
        state.force_at_ms = 0
        state.obstacle = ""
    assert state.won in (None, context.view.promised_term), "a later promise ends the term that we hold"
    state.leading = state.won if me.is_primary and not takeover_quorum.doubts_files(context, state) else None
    if state.leading is not None:
        state.awaits_leader = False
    if context.view.is_self_managing and term_fencing.needs_entry(context, state):
        term_fencing.update_entry(context, state)
    completeness.save(context, state)
    _announce(context, state)


def _enter_new_shard(context: Context, former: TermState) -> TermState:
    """Start afresh after a change of shards. Each shard has its own terms, so our promise is void."""
    state = TermState(context.myself.shard_id, former.dataset_marker)
    state.persistence = former.persistence
    context.durable_state = state
    context.view.promised_term = NO_TERM
    return state


# Elections


def may_take_over(context: SlotContext) -> bool:
    """Whether this replica may request votes, or use them. In durable mode, it must win a term first."""
    state = context.durable_state
    if state is None:
        return True
    state.is_candidate = True
    return state.shard == context.myself.shard_id and _win_term(context, state)


def withdraw(context: Context) -> None:
    """Stop being a candidate, unless `may_take_over` is called again in this step."""
    if context.durable_state is not None:
        context.durable_state.is_candidate = False


def is_primary_behind(context: Context) -> bool:
    """Whether our primary is waiting for a term, with older data than ours or without the directive."""
    state = context.durable_state
    primary = context.myself.primary
    if state is None or primary is None or (status := state.statuses.get(primary.id)) is None:
        return False
    is_waiting = status.wants_to_lead and not status.is_leading
    # A primary serves its replicas only while it leads, so a working link means that the status is outdated.
    cannot_lead = status.position < state.position or not status.has_directive
    return is_waiting and cannot_lead and not context.primary_link_up


def begin_takeover(context: Context) -> None:
    """Set the deadline after which this node forces a term without a quorum.

    CLUSTER FAILOVER TAKEOVER makes this node a primary at once. It then tries to win a term as usual.
    """
    if (state := context.durable_state) is not None:
        state.force_at_ms = context.now_ms + _proposal_timeout_ms(context)
        state.waiting_since_ms = 0
        state.awaits_leader = False
        state.answered.clear()


def _continue_takeover(context: Context, state: TermState, has_won: bool) -> None:
    """Declare our data to be the shard's, if too few nodes answer and none of them is ahead.

    One that is ahead replaces us. A forced term starts with this node as its only member. So does a term
    that was won with too few members to confirm a write.
    """
    me = context.myself.id
    reachable = {node for node in state.nodes - {me} if shard_nodes.is_reachable(context.view, node)}
    heard = reachable & state.answered
    if not has_won:
        may_yet_answer = heard != reachable and context.now_ms < state.force_at_ms
        is_behind = bool(heard.intersection(state.nodes_ahead))
        if may_yet_answer or is_behind or takeover_quorum.is_reached(context, state, heard):
            return
        _propose(context, state)
        state.won = state.proposed
        state.complete_at = state.position
        context.log(Level.WARNING, "Durable mode: taking over without a quorum. Writes may be lost.")
    members = state.marker.members if state.marker is not None else ()
    can_confirm_writes = all(each.is_write_quorum({me, *heard}, state.nodes) for each in members)
    if not (has_won and can_confirm_writes):
        state.forced = state.won
    state.force_at_ms = 0


# Winning a term


def _win_term(context: SlotContext, state: TermState) -> bool:
    """Take the next step towards a term. Returns whether we hold the greatest known one.

    A proposal interrupts replication. So we ask for fresh statuses first, and propose only if we would win.
    """
    greatest = _greatest_term(context, state)
    if state.won != greatest:
        if state.nodes_ahead:
            state.won = None  # a later term has begun, and its leader may be our replica by now
        if not state.waiting_since_ms:
            state.waiting_since_ms = context.now_ms
            state.answered.clear()
        if state.proposed != greatest:
            if _must_wait(context, state, greatest):
                return False
            if not takeover_quorum.is_reached(context, state, state.answered):
                return False
            _propose(context, state)
        promised = {node for node, status in state.statuses.items() if status.promised == state.proposed}
        if not term_fencing.is_term_agreed(context, state):
            return False
        if not takeover_quorum.is_reached(context, state, promised):
            return False
        state.won = state.proposed
        state.complete_at = state.position
        context.log(Level.NOTICE, f"Durable mode: won term {context.view.promised_term.number}.")
    state.waiting_since_ms = 0
    state.obstacle = ""
    return True


def _greatest_term(context: Context, state: TermState) -> Term:
    """Return the greatest known term, which this node must hold or outbid.

    A winner outbids a mere proposal in the fencing table only when it needs an agreement.
    """
    entry = context.view.fencing_table.entry(state.shard)
    promises = [status.promised for status in state.statuses.values()]
    term = max(context.view.promised_term, entry.position[0], *promises)
    needs_no_agreement = term == state.won and (
        context.myself.is_replica or state.replicated_marker == state.agreed_marker
    )
    return term if needs_no_agreement else max(term, entry.term)


def _must_wait(context: Context, state: TermState, term: Term) -> bool:
    """Whether to back off for a rival's proposal. Otherwise two nodes could outbid each other for ever."""
    # A primary that has paused writes for a manual failover must not outbid its successor.
    if context.manual.replica is not None:
        return True
    rival = state.statuses.get(term.node)
    has_given_up = rival is not None and rival.promised == term and not rival.wants_to_lead
    if has_given_up or term.node == context.myself.id or term <= state.position[0]:
        return False
    if state.rival != term:
        timeout_ms = _proposal_timeout_ms(context)
        state.rival = term
        state.rival_until_ms = context.now_ms + timeout_ms + context.rng.randrange(timeout_ms)
    return context.now_ms < state.rival_until_ms and shard_nodes.is_active(context, term.node)


def _proposal_timeout_ms(context: Context) -> int:
    """Return how long a proposal may take to collect its promises."""
    return max(context.settings.node_timeout_ms // 4, MIN_PROPOSAL_TIMEOUT_MS)


def _propose(context: Context, state: TermState) -> None:
    """Propose a term above all known ones, and promise it ourselves."""
    state.proposed = Term(_greatest_term(context, state).number + 1, context.myself.id)
    assert state.proposed > context.view.promised_term, "a proposal outbids our own promise"
    _promise(context, state, state.proposed)


def _promise(context: Context, state: TermState, term: Term) -> None:
    """Save a promise for `term` if it is newer than our last one. That ends any term that we hold."""
    if term > context.view.promised_term:
        context.view.promised_term = term
        context.persist(fsync=True)
        state.won = None
        state.leading = None


# Sending


def _announce(context: Context, state: TermState) -> None:
    """Send our status to the shard's nodes, and poll them while we wait for a term or a primary.

    Statuses carry the proposals and promises. We also poll until we know which position makes us complete,
    and after a restart until the shard has a leader. A changed status is sent at once, but a new position
    alone does not count as a change.
    """
    lacks_primary_link = context.myself.is_replica and not context.primary_link_up
    needs_leader = state.complete_at is None or state.awaits_leader or lacks_primary_link
    is_asking = bool(state.waiting_since_ms) or needs_leader
    kind = QUESTION if is_asking or not state.has_directive else REPORT
    change_key = _status(context, state, NO_POSITION), state.waiting_since_ms
    poll_ms = exchange.retry_ms(context) // QUESTIONS_PER_RETRY
    every_ms = poll_ms if is_asking else max(context.settings.node_timeout_ms, poll_ms)
    for node_id in sorted(shard_nodes.nodes_in_shard(context.view, state)):
        node = context.view.nodes.get(node_id)
        if node is not None and exchange.is_due(context, node, MODULE_ID, change_key, every_ms):
            status = _status(context, state, state.position)
            exchange.send_status(
                context, node, MODULE_ID, status, kind, every_ms=every_ms, change_key=change_key
            )
    if state.waiting_since_ms and context.now_ms >= state.waiting_since_ms + LOG_AFTER_MS:
        _log_obstacle(context, state)


def _status(context: Context, state: TermState, position: Position) -> TermStatus:
    wants_to_lead = context.myself.is_primary or state.is_candidate
    is_leading = context.myself.is_primary and state.leading is not None
    return TermStatus(
        state.shard,
        context.view.promised_term,
        position,
        state.nodes,
        state.is_complete,
        wants_to_lead,
        is_leading,
        state.has_directive,
    )


def _log_obstacle(context: Context, state: TermState) -> None:
    """Record why this node cannot win a term, and log the reason if it is new."""
    heard = {node for node in state.answered if shard_nodes.is_reachable(context.view, node)}
    silent = takeover_quorum.possible_holders(context, state) - heard - {context.myself.id}
    state.awaited = silent.union(state.nodes_ahead)
    if ahead := state.nodes_ahead:
        obstacle = f"there are newer writes on {', '.join(sorted(ahead))}"
    elif missing := fencing.why_no_majority(context.view):
        obstacle = missing
    elif silent:
        obstacle = f"there is no answer from {', '.join(sorted(silent))}, which may have newer writes"
    else:
        obstacle = "another node is taking over"
    if obstacle != state.obstacle:
        state.obstacle = obstacle
        context.log(Level.WARNING, f"Durable mode: cannot lead the shard, because {obstacle}.")
        context.record_own(Kind.NO_ELECTION, f"cannot lead its shard in durable mode: {obstacle}")
