"""Runs all rules, and keeps the findings that last."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import replace

from shoal.cli.diagnosis import (
    clients,
    durability,
    failover,
    hosts,
    layout,
    losses,
    reachability,
    resilience,
    root_cause,
    slots,
)
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.node_conditions import with_node_conditions
from shoal.cli.observe.cluster_poll import ClusterPoll

Rule = Callable[[ClusterPoll], Iterable[Finding]]

RESILIENCE_RULES: tuple[Rule, ...] = (
    resilience.unreplicated_primaries,
    resilience.too_few_voters,
    resilience.incomplete_single_shard,
    resilience.crowded_zones,
    durability.shards_without_a_spare,
)
"""The rules that depend on roles and slots, and so can judge a plan."""
# Causes come before their consequences.
_RULES = (
    hosts.disk_errors,
    hosts.crash_loops,
    reachability.wrong_addresses,
    reachability.broken_bus_links,
    slots.stalled_migrations,  # `shoal fix`, which the next rules advise, refuses to run during one
    failover.lost_majority,
    reachability.refused_replicas,
    durability.durable_shards,
    failover.open_elections,
    failover.stalled_failovers,
    slots.uncovered_slots,
    reachability.unreadable_nodes,
    reachability.unlinked_replicas,
    slots.equal_epochs,
    slots.open_slots,
    slots.stale_views,
    hosts.full_memory,
    layout.failing_migrations,
    hosts.wrong_clocks,
    *RESILIENCE_RULES,
    losses.discarded_writes,
    losses.lost_keys,
    slots.stray_keys,
    layout.unmet_layout,
    clients.refused_now,
)
_ROUNDS_KEPT = 30
_RESTART_ARTIFACTS = ("wrong-address", "bus-blocked")


def run_rules(poll: ClusterPoll, rules: Iterable[Rule] = _RULES) -> list[Finding]:
    """Return what the rules find in a poll."""
    return [_without_premature_loss(finding, poll) for rule in rules for finding in rule(poll)]


def diagnose(poll: ClusterPoll) -> list[Finding]:
    """Return all findings of one poll, including those that may be transient."""
    findings = with_node_conditions(poll, [each for each in run_rules(poll) if not each.may_be_intended])
    if not any(finding.can_stop_cluster for finding in findings):
        findings += failover.not_serving(poll)
    return [with_formatted_evidence(_without_premature_loss(each, poll), poll) for each in findings]


def _without_premature_loss(finding: Finding, poll: ClusterPoll) -> Finding:
    """Withhold a command that gives up a node's data, unless the cluster holds that node to have failed."""
    if finding.last_resort is None or reachability.may_advise(poll, finding.last_resort):
        return finding
    return replace(finding, last_resort=None)


class Diagnosis:
    """Reports a finding once two polls show it that have no result in common.

    Nodes are not read at the same instant, so one poll can show a slot without an owner while it moves. A
    slow node keeps its last result, so the next poll can show the same mistake again.
    """

    def __init__(self) -> None:
        self.lasting: list[Finding] = []
        self.is_certain = False
        """Whether all findings of the last poll have lasted."""
        self._rounds: deque[list[Finding]] = deque(maxlen=_ROUNDS_KEPT)

    def update(self, poll: ClusterPoll) -> None:
        """Diagnose the poll of a new round, and keep the findings that an independent one has shown too."""
        findings = diagnose(poll)
        rounds_back = min(poll.age + 1, _ROUNDS_KEPT)
        earlier = self._rounds[-rounds_back] if rounds_back <= len(self._rounds) else []
        confirmed = [new for new in findings if any(_is_confirmed(new, old) for old in earlier)]
        self.lasting = root_cause.rank(poll, confirmed)
        self.is_certain = len(self.lasting) == len(findings)
        self._rounds.append(findings)


def _is_confirmed(new: Finding, old: Finding) -> bool:
    """Whether an earlier finding shows the same problem.

    The cause of a node's problem may differ, because the later poll can see more. The exceptions are a
    wrong address and a blocked port: a node that dies or starts during a poll looks like that once.
    """
    if new.slots:
        return new.cause == old.cause and bool(new.slots & old.slots)
    may_change = new.cause not in _RESTART_ARTIFACTS and not (old.slots or old.is_warning)
    return (new.cause == old.cause or may_change) and not {*new.nodes}.isdisjoint(old.nodes)


def with_formatted_evidence(finding: Finding, poll: ClusterPoll) -> Finding:
    """Format the evidence for display: addresses instead of IDs, full stops, and no duplicates."""
    sentences = (f"{poll.with_addresses(text).rstrip('.')}." for text in finding.evidence if text)
    return replace(finding, evidence=list(dict.fromkeys(sentences)))
