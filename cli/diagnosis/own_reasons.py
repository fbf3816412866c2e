"""Adds what the nodes say about themselves to what the rules have found.

The rules compare all nodes, and also work for other servers. But only a node knows all its states. So each of
its reasons is reported, unless a finding about its shard says more.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.survey import Member, Survey
from shoal.cli.topology.reasons import Reason, reasons_in
from shoal.cluster.state.history import Kind

_DISK, _DURABLE = {"disk-full", "disk-error"}, {"durable-waiting", "durable-no-replicas"}
_LINK = {"node-down", "wrong-password", "replica-link-down"}
_SAID_BY = {
    **dict.fromkeys(["failed-aof", "failed-snapshot", "failed-rewrite", "failed-nodes-conf"], _DISK),
    **dict.fromkeys(["data-in-doubt", "too-few-replicas", "recovering"], _DURABLE),
    "memory-full": {"memory-full"},
    "handoff": {"stalled-migration"},
}
"""For a reason, the causes that say the same about that node."""
_MISTAKEN_FOR = {
    "no-cluster-yet": {"uncovered-slot"},
    "forgotten": {"open-slot", "stale-view", "bus-blocked", "durable-waiting"},
    "empty-primary": {"bus-blocked"},
    "loading-replica": set(),
    "cannot-keep-copy": {"replica-link-down"},
}
"""These explain all else about a node. The causes are how it looks from outside, with wrong advice."""


def with_own_reasons(survey: Survey, findings: list[Finding]) -> list[Finding]:
    """`failover.not_serving` speaks for all nodes that see the cluster as down."""
    own: list[Finding] = []
    for member, reading in survey.live.items():
        reasons = [each for each in reasons_in(reading.fields) if each.name != "cluster-down"]
        for reason in [each for each in reasons if each.name in _MISTAKEN_FOR] or reasons:
            mistakes = list(_about(member, findings, _MISTAKEN_FOR.get(reason.name, set())))
            findings = [each for each in findings if each not in mistakes]
            if not _is_said(survey, member, reason, findings):
                own.append(_finding(survey, member, reason))
    errors = [each for each in own if not each.is_warning]
    return [*errors, *findings, *(each for each in own if each.is_warning)]


def _about(member: Member, findings: Sequence[Finding], causes: set[str]) -> Iterator[Finding]:
    return (each for each in findings if each.cause in causes and (member.id in each.nodes or not each.nodes))


def _is_said(survey: Survey, member: Member, reason: Reason, findings: Sequence[Finding]) -> bool:
    if reason.name == "not-in-sync":
        ends = member, survey.members.get(member.shard, member)
        return any(any(_about(end, findings, _LINK)) for end in ends)
    return any(_about(member, findings, _SAID_BY.get(reason.name, set())))


def _finding(survey: Survey, member: Member, reason: Reason) -> Finding:
    notes = survey.live[member].recent(Kind.NO_ELECTION, member.id)
    return Finding(
        reason.name,
        survey.with_names(reason.about(member)),
        [text for text in notes if "resign" in text][-1:],
        reason.cure,
        [member.id],
        can_stop_cluster=reason.name in _MISTAKEN_FOR,
        is_warning=not reason.stops_clients,
    )
