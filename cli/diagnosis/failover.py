"""Rules for failover: a lost quorum, and a shard without a leader."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from shoal.cli.diagnosis.finding import Finding, LastResort
from shoal.cli.diagnosis.reachability import best_replica, forced_repair, has_copy, may_serve_elsewhere
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.observe.wording import duration, listing, slot_names
from shoal.cli.topology.conditions import has_structured_conditions, possible_winners
from shoal.cli.topology.remedies import (
    shell_command,
)
from shoal.cluster.health.copy_status import CopyStatus
from shoal.cluster.quorum import is_majority, majority
from shoal.cluster.state.history import OUTDATED, Kind, Tag

_ELECTION_TIMEOUTS = 5
"""Elections repeat after about four node timeouts."""
_RANK_SECONDS_PER_REPLICA = 2
"""Each attempt also waits a second per rank, and a restarted replica ranks after all that are in sync."""
_PROOFS_OF_OLD_DATA = (OUTDATED, CopyStatus.BEHIND.value)


def lost_majority(poll: ClusterPoll) -> Iterator[Finding]:
    """Report the nodes that reach no quorum of the voters: a minority partition, or the whole cluster."""
    voters = poll.voters
    noun = "primaries" if voters == poll.owners else "voters"
    quorum = majority(len(voters))
    down = [voter for voter in voters if poll.is_down(voter.id)]
    reached = {
        member: sum(voter not in down and not report.has_flagged(voter.id) for voter in voters)
        for member, report in poll.live.items()
    }
    minority = [member for member, count in reached.items() if count < quorum]
    if not voters or not minority:
        return
    rule = f"Serving clients and electing a replica both need {quorum} of the {len(voters)} {noun}"
    nodes = [member.id for member in (*minority, *down)]
    if len(minority) < len(reached):
        summary = f"The majority of the {noun} cannot be reached from {listing(minority)}."
        yield Finding("minority", summary, [rule], "Restore the cluster bus.", nodes, can_stop_cluster=True)
        return
    advice = f"Bring the missing {noun} back." if down else "Restore the cluster bus."
    is_quorum_down = _is_quorum_down(poll, frozenset(voter.id for voter in voters))
    last_resort = forced_repair(poll) if is_quorum_down else None
    evidence = [
        rule,
        f"No node reaches more than {max(reached.values())}",
        f"Down: {listing(down)}" if down else "",
    ]
    if may_serve_elsewhere(poll):
        evidence.append("They may still serve beyond a partition, so ask there before you give them up")
    summary = f"The majority of the {noun} is lost, so no replica can take over."
    yield Finding(
        "majority-lost", summary, evidence, advice, nodes, can_stop_cluster=True, last_resort=last_resort
    )


def awaited_by_quorums(poll: ClusterPoll) -> frozenset[str]:
    """Return the members that are down, of each quorum that has lost its majority.

    `cluster_voters` elect replicas. `cluster_keepers` save the metadata that fences stale nodes. All views
    count, because the seed may have joined too late to know them.
    """
    nodes = poll.topology.nodes
    groups = {node.listed_ids(name) for node in nodes for name in ("cluster_voters", "cluster_keepers")}
    return poll.down_among(member for group in groups if _is_quorum_down(poll, group) for member in group)


def _is_quorum_down(poll: ClusterPoll, members: frozenset[str]) -> bool:
    return not is_majority(members, members - poll.down_among(members))


def stalled_failovers(poll: ClusterPoll) -> Iterator[Finding]:
    """Explain for each failed primary why none of its replicas has taken over."""
    for primary in poll.owners:
        if not _has_failed(poll, primary):
            continue
        running = [replica for replica in poll.replicas_of(primary) if not poll.is_down(replica.id)]
        if not any(map(has_copy, running)):
            yield _no_copy(poll, primary, running)
            continue
        findings = {
            replica: _why_not_promoted(poll, primary, replica, replica.report)
            for replica in running
            if replica.report is not None and has_copy(replica) and "no-term" not in replica.report.conditions
        }
        # Forcing a replica is right only for the newest one, and only if no other can win an election.
        has_candidate = any(finding.cause == "election" for finding in findings.values())
        newest = best_replica(poll, primary)
        for replica, finding in sorted(findings.items(), key=lambda item: item[0] is not newest):
            may_force = replica is newest and (finding.cause == "election" or not has_candidate)
            yield finding if may_force else replace(finding, last_resort=None)


def _has_failed(poll: ClusterPoll, primary: Member) -> bool:
    """Whether a primary is marked FAIL and still silent, or has lost both its address and its replicas."""
    for peer in poll.peers_of(primary).values():
        is_silent = peer.ping_wait_seconds(primary.id) > 0 or poll.is_down(primary.id)
        if peer.has_flagged(primary.id, ["fail"]) and is_silent:
            return True
    is_displaced = primary.report is None and "noaddr" in primary.entry.flags  # it gets no more pings
    return is_displaced and ("fail" in primary.entry.flags or not best_replica(poll, primary))


def _no_copy(poll: ClusterPoll, primary: Member, empty_replicas: list[Member]) -> Finding:
    """Report a failed primary whose data is on no running replica."""
    if empty_replicas:
        cause = "replica-empty"
        summary = f"{primary} has failed before {listing(empty_replicas)} received a copy of its data."
    else:
        cause = "no-replica"
        summary = f"{primary} is marked as failed, and has no running replica."
    is_lost = poll.is_down(primary.id)
    advice = "Bring it back, or a replica that has its data." if is_lost else "Reconnect it."
    stopped = [each for each in poll.replicas_of(primary) if poll.is_down(each.id) and not each.is_displaced]
    if is_lost and stopped:
        # A replica that is down cannot tell whether it has synced, or has kept any files.
        advice = (
            f"Bring it back, and at once also {listing(stopped)}, which may have a copy. "
            "A primary that has lost its data may wait only briefly for its replicas."
        )
    return Finding(
        cause,
        summary,
        [f"No other node can serve {slot_names(primary.slots)}"],
        advice,
        [primary.id, *(replica.id for replica in empty_replicas)],
        can_stop_cluster=True,
        last_resort=forced_repair(poll) if is_lost else None,
    )


def _why_not_promoted(poll: ClusterPoll, primary: Member, replica: Member, report: NodeReport) -> Finding:
    """Explain why a replica that has a copy has not replaced its failed primary."""
    evidence = report.recent_event_texts(Kind.NO_ELECTION, replica.id)[-1:]
    refusals = []
    rank_seconds = _RANK_SECONDS_PER_REPLICA * len(poll.replicas_of(primary))
    for voter in poll.live.values():
        seconds = _ELECTION_TIMEOUTS * voter.node_timeout + rank_seconds
        refusals += voter.recent_events(Kind.VOTE_REFUSED, replica.id, seconds)[-1:]
    outdated = [refusal.text for refusal in refusals if Tag.OUTDATED in refusal.tags]
    advice = f"Bring {primary} back."
    last_resort: LastResort | None = LastResort(
        f"Only if it cannot return, promote {replica}. This loses any writes that the replica has missed",
        shell_command("failover", poll.topology.seed, replica, "--force"),
        gives_up=[primary.id],
    )
    if "nofailover" in replica.entry.flags:
        cause = "failover-disabled"
        reason = "cluster-replica-no-failover is set, or replica-priority is 0"
    elif outdated or _is_too_old(report):
        cause = "replica-too-old"
        is_behind = _is_known_to_be_behind(report, [*outdated, *evidence])
        reason = "its data is too old" if is_behind else "it cannot prove that it has all writes"
        evidence = outdated or [_age_of_data(report, has_own_reason=bool(evidence)), *evidence]
    else:
        cause = "election"
        reason = "it has not won an election yet"
        advice = "Wait for the next attempt. It needs the votes of a majority."
        evidence += [refusal.text for refusal in refusals]
        last_resort = forced_repair(poll) if refusals and poll.is_down(primary.id) else None
    summary = f"{replica} does not take over from {primary}: {reason}."
    nodes = [primary.id, replica.id]
    return Finding(cause, summary, evidence, advice, nodes, can_stop_cluster=True, last_resort=last_resort)


def _is_too_old(report: NodeReport) -> bool:
    """Whether a replica considers its own data too old for an election."""
    if has_structured_conditions(report.fields):
        return "replica-too-old" in report.conditions
    limit = _validity_seconds(report)
    return bool(limit) and not 0 <= report.number("master_link_down_since_seconds") <= limit


def _is_known_to_be_behind(report: NodeReport, reasons: list[str]) -> bool:
    """Whether a replica lacks writes or has been away for too long, as opposed to being merely doubted."""
    limit = _validity_seconds(report)
    has_been_away = 0 < limit < report.number("master_link_down_since_seconds")
    return has_been_away or any(proof in reason for proof in _PROOFS_OF_OLD_DATA for reason in reasons)


def _validity_seconds(report: NodeReport) -> float:
    """How long a replica may be disconnected; 0 is no limit. See `shoal.cluster.health.data_age`."""
    factor = report.number("cluster-replica-validity-factor")
    if not factor:
        return 0
    return report.number("repl-ping-replica-period") + report.node_timeout * (factor + 1)


def _age_of_data(report: NodeReport, *, has_own_reason: bool) -> str:
    """Say how long a replica has been disconnected, if that is beyond its limit or it gives no reason."""
    seconds = report.number("master_link_down_since_seconds")
    limit = _validity_seconds(report)
    if seconds < int(limit):
        return "" if has_own_reason else "It has not been in sync with this primary since it started"
    allowed = f", and cluster-replica-validity-factor allows {duration(limit)}" if limit else ""
    return f"It has been disconnected for {duration(seconds)}{allowed}"


def open_elections(poll: ClusterPoll) -> Iterator[Finding]:
    """Report a shard that waits for a missing replica, because that may have become its primary."""
    for node_id in sorted(possible_winners(poll.states) & poll.members.keys()):
        candidate = poll.members[node_id]
        primary = poll.members.get(candidate.shard, candidate)
        if candidate.report is not None or (primary.report is not None and primary.report.is_ok):
            continue
        yield Finding(
            "open-election",
            f"The shard of {primary} waits for {candidate}, which may have won an election.",
            ["A replica of that shard has had votes, and this one has not answered since"],
            f"Start {candidate}, which may have the newest copy.",
            [candidate.id, primary.id],
            can_stop_cluster=True,
            last_resort=LastResort(
                "Only if it is gone for good, remove it. This loses any writes that it took as the primary",
                shell_command("del-node", poll.topology.seed, candidate.id, "--force"),
                gives_up=[candidate.id],
            ),
            awaited=frozenset({candidate.id}),
        )


def not_serving(poll: ClusterPoll) -> Iterator[Finding]:
    """Report CLUSTERDOWN. This is the fallback for an outage that no other rule explains."""
    if waiting := [member for member, report in poll.live.items() if not report.is_ok]:
        yield Finding(
            "not-serving",
            f"Clients get CLUSTERDOWN from {listing(waiting)}.",
            ["After a restart or a failure, nodes wait for the result of a possible election"],
            f"Wait for two node timeouts. If this lasts: shoal events {poll.topology.seed}",
            [member.id for member in waiting],
            can_stop_cluster=True,
        )
