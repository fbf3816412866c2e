"""A primary that cannot serve hands its slots to a healthy replica.

How it arises: the primary's disk fails, a script never ends, or it has another password than its peers. It
still answers pings, so no node suspects it.
Why it matters: its shard takes no writes until an operator steps in, although a replica could.
The rule: after a node timeout in such a state, the primary asks a replica for a manual failover, which loses
no write and marks no node as failed. It does so only if
- the replica may fail over, reports no problem of its own, is linked and has every accepted write;
- a majority of the voters is connected. A node that cannot save nodes.conf does not count;
- in durable mode, enough nodes are left to confirm the replica's writes. Otherwise even reads would stop for
  good. With a layout, a spare joins the shard as soon as its primary has a disk fault.
The primary's state may itself keep replicas from linking. In durable mode the failover is then forced, and
the term shows that the replica has every acknowledged write. Without that mode, the primary must have served
nothing since its start, and hear from all its replicas. It pauses writes, and asks the one with most data.
That one declines if it knows of a write that it lacks.
Why it ends: a node reports its problem for as long as that lasts, so the role never returns to it. If all
nodes have one, the primary stays and serves reads. An attempt that fails is repeated, with another replica
if there is one. A successor to which no replica has ever linked stays, because the next would fare no better.

Other servers send no reports, so they are never asked. They vote as in any manual failover.
"""

from __future__ import annotations

from shoal.cluster.effects import Level
from shoal.cluster.events import HealthChanged
from shoal.cluster.failover import manual_failover, successors, voting
from shoal.cluster.failover.context import FailoverContext, Resignation
from shoal.cluster.health import reports
from shoal.cluster.slot_owners import handoffs
from shoal.cluster.state.context import Context
from shoal.cluster.state.health import Health, HealthReport
from shoal.cluster.state.history import Kind
from shoal.cluster.state.node import Node

DISK_TESTS = 3
"""A handover saves a promise, a vote and a role. On a full disk, the reserve files may last for only two."""


def record_health(context: FailoverContext, event: HealthChanged) -> None:
    """Store the server's judgment of this node, which the next tick acts on and reports."""
    context.health = event.health
    context.why_not_serving = event.why_not_serving
    context.has_no_linked_replica = event.has_no_linked_replica


def advance(context: FailoverContext) -> None:
    """Hand over to a replica once this primary has not served for a node timeout. Runs in every tick."""
    me = context.myself
    if me.is_replica or context.awaits_first_replica:
        context.awaits_first_replica = me.is_replica or not any(
            node.data_age.reports_sync for node in me.replicas
        )
    if not (context.why_not_serving and (me.owns_slots or handoffs.paused_slots(context.view))):
        context.resignation = None
        return
    if (state := context.resignation) is None:
        state = Resignation(context.now_ms, context.offset)
        context.resignation = state
    if context.manual.offset_is_final:
        _force_unlinked_successor(context, state)
    is_attempt_pending = context.manual.active or context.now_ms < state.next_attempt_ms
    if is_attempt_pending or not _is_handover_due(context, state):
        return
    able = [node for node in successors.reachable_nodes(context) if _can_commit(context, node)]
    if obstacle := _obstacle(context, state, able):
        state.disk_tests = 0
        _report_obstacle(context, state, obstacle)
    elif state.disk_tests < DISK_TESTS and _depends_on_our_saves(context, state, able):
        state.disk_tests += 1
        context.persist()
    else:
        successor = _choose(context, state, _candidates(context, state, able))
        _request_handover(context, state, successor)


def _is_handover_due(context: FailoverContext, state: Resignation) -> bool:
    """Whether this primary has waited long enough for its fault to pass, which is a node timeout.

    When a spare stalls like the replica that it was to replace, durable writes have already waited for two.
    The primary then needs only its replicas' reports, which they send once they have heard of its fault.
    """
    timeout_ms = context.settings.node_timeout_ms
    if context.now_ms >= state.since_ms + timeout_ms:
        return True
    progress = context.progress
    if not context.has_no_linked_replica or progress.blocked_writes_ms < 2 * timeout_ms:
        return False
    running = [node for node in context.myself.replicas if node.is_working]
    return all(node.id in progress.stalled and reports.of(context, node) for node in running)


def _force_unlinked_successor(context: FailoverContext, state: Resignation) -> None:
    """Tell the chosen replica to take over without a replication link, if it has the most data.

    Writes are paused now, so we accept none even if we catch up before the replica has won.
    """
    successor = context.manual.replica
    if successor is not None and successor.id in state.asked and successor in _unlinked_successors(context):
        manual_failover.ask_to_force(context, successor, context.myself)


def _unlinked_successors(context: FailoverContext) -> list[Node]:
    """Return the replicas that may take over although none can link. Empty in durable mode.

    They are those with the greatest offset. Every replica must answer and have synced since its start
    (`is_complete`), or the offsets would not show who has the most data.
    """
    replicas = context.myself.replicas
    if context.is_durable or not (context.has_no_linked_replica and context.settings.awaits_shared_state):
        return []
    for node in replicas:
        report = reports.of(context, node)
        if not node.is_working or report is None or not report.is_complete:
            return []
    offset = max(node.replication_offset for node in (context.myself, *replicas))
    return [node for node in replicas if node.replication_offset == offset]


def _depends_on_our_saves(context: FailoverContext, state: Resignation, able: list[Node]) -> bool:
    """Whether a durable handover needs this node to save its vote, or its promise of the new term.

    In durable mode, a handover that is left half done stops reads. So we first try to save nodes.conf.
    """
    others = [node for node in able if not node.is_myself]
    return context.is_durable and bool(_obstacle(context, state, others))


def _obstacle(context: FailoverContext, state: Resignation, able: list[Node]) -> str:
    """Explain why the nodes in `able` cannot complete a handover, or return an empty string."""
    if not _candidates(context, state, able):
        return "no replica is healthy"
    if missing := successors.why_no_quorum(context, able):
        lacks_voters = missing == successors.NO_MAJORITY
        return "too few voters can vote" if lacks_voters else "too few nodes have its data"
    shard = [node for node in (context.myself, *context.myself.replicas) if node in able]
    future_replicas = len(shard) - 1
    if future_replicas < context.settings.durable_replicas:
        return "too few nodes could confirm the writes of a new primary"
    return ""


def _candidates(context: FailoverContext, state: Resignation, able: list[Node]) -> dict[Node, HealthReport]:
    """Return the replicas in `able` that may take over. Either all of them are linked, or none is."""
    healthy = {}
    for node in context.myself.replicas:
        report = reports.of(context, node)
        if report is None or node not in able or node.nofailover:
            continue
        if report.health is Health.OK and report.may_lead:
            healthy[node] = report
    offset = min(state.offset, context.offset)  # a new history starts again at 1
    caught_up = {
        node: report
        for node, report in healthy.items()
        if _is_linked(context, node) and node.replication_offset >= offset
    }
    return caught_up or _candidates_for_force(context, healthy)


def _choose(context: FailoverContext, state: Resignation, candidates: dict[Node, HealthReport]) -> Node:
    """Return the best candidate, preferring those that we have not asked yet."""
    is_forced = not any(_is_linked(context, node) for node in candidates)
    untried = {node: report for node, report in candidates.items() if node.id not in state.asked}
    if not untried:
        return successors.best_replica(candidates, is_forced=is_forced)
    # A spare that has just joined may still be writing its files, and is no durable member yet.
    members = {node: report for node, report in untried.items() if _is_durable_member(node, report)}
    if members and not is_forced:
        return successors.best_replica(members, is_forced=False)
    return successors.best_replica(untried, is_forced=is_forced)


def _is_durable_member(node: Node, report: HealthReport) -> bool:
    """Whether the node reports that it counts for its durable shard's quorums."""
    return bool(report.members) and node.id in report.members[0].ids


def _is_linked(context: FailoverContext, replica: Node) -> bool:
    """Whether the replica receives our replication stream, and has not stalled."""
    report = reports.of(context, replica)
    if context.has_no_linked_replica or replica.id in context.progress.stalled:
        return False
    return report is not None and report.has_link


def _can_commit(context: Context, node: Node) -> bool:
    """Whether the node is connected and can save a vote or a promise, as far as we know."""
    return node.connected and reports.health_of(context, node) is not Health.UNSAVED


def _candidates_for_force(
    context: FailoverContext, healthy: dict[Node, HealthReport]
) -> dict[Node, HealthReport]:
    """Return the healthy replicas that lack a link only because of this primary's fault.

    A primary that has had no replica in sync since its promotion (`awaits_first_replica`) does not take
    missing links alone for its own fault. Its successor would fare no better.
    """
    if not context.is_durable:
        return {node: healthy[node] for node in _unlinked_successors(context) if node in healthy}
    prevents_links = context.has_no_linked_replica and (
        context.settings.awaits_shared_state or not context.awaits_first_replica
    )
    if not (prevents_links or context.health in (Health.STUCK, Health.UNSAVED)):
        return {}
    return {
        node: report for node, report in healthy.items() if report.members and not _is_linked(context, node)
    }


def _report_obstacle(context: FailoverContext, state: Resignation, reason: str) -> None:
    """Record why this primary cannot resign.

    The note is repeated, which shows that it is current.
    """
    context.record_own(Kind.NO_ELECTION, f"cannot resign: {reason}")
    if reason != state.logged:
        state.logged = reason
        context.log(Level.WARNING, f"This primary stays although {context.why_not_serving}: {reason}.")


def _request_handover(context: FailoverContext, state: Resignation, successor: Node) -> None:
    """Ask the successor to take over.

    The next attempt waits until the voters may vote for another replica.
    """
    settings = context.settings
    why = context.why_not_serving
    wait_ms = settings.manual_failover_timeout_ms + voting.REVOTE_FACTOR * settings.node_timeout_ms
    state.next_attempt_ms = context.now_ms + wait_ms
    state.disk_tests = 0
    state.logged = ""
    state.asked = {successor.id} if successor.id in state.asked else {successor.id, *state.asked}
    context.log(Level.WARNING, f"This primary asks replica {successor.id} to take over, because {why}.")
    context.record_own(Kind.ROLE, f"asked {successor.id} to take over, because {why}")
    if not context.is_durable or _is_linked(context, successor):
        manual_failover.ask_to_take_over(context, successor)
    else:
        manual_failover.ask_to_force(context, successor, context.myself)
