"""Adds the conditions that the nodes report to what the rules have found.

The rules compare all nodes, and also work for other servers. But only a node knows all its states. So each of
its conditions becomes a finding, unless a rule has said more about it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from shoal.cli.diagnosis.finding import Finding, LastResort
from shoal.cli.diagnosis.reachability import best_replica, forced_repair
from shoal.cli.observe.cluster_poll import ClusterPoll, Member
from shoal.cli.topology.conditions import Condition
from shoal.cli.topology.remedies import node_command, shell_command
from shoal.cluster.state.history import Kind

_LEFT_TO_RULES = frozenset(
    {"cluster-down", "crash-loop", "open-election", "replica-empty", "replica-too-old", "stray-keys"}
)
_DISK = {"disk-full", "disk-error"}
_DURABLE = {"durable-waiting", "durable-no-replicas"}
_LINK = {"node-down", "wrong-password", "replica-link-down"}
_COVERED_BY = {
    **dict.fromkeys(["failed-aof", "failed-snapshot", "failed-rewrite", "failed-nodes-conf"], _DISK),
    **dict.fromkeys(
        ["no-term", "stalled-writes", "data-in-doubt", "too-few-replicas", "recovering"], _DURABLE
    ),
    "writing-aof": _DISK,
    "stalled-replica": _DURABLE,
    "memory-full": {"memory-full"},
    "handoff": {"stalled-migration"},
    "no-record-quorum": {"layout", "majority-lost", "minority"},
}
"""For a condition, the causes of the rules that say the same about its node."""
_OVERRIDES = {
    "no-cluster-yet": {"uncovered-slot"},
    "forgotten": {"open-slot", "stale-view", "bus-blocked", "durable-waiting", "stray-keys"},
    "empty-primary": {"bus-blocked"},
    "loading-replica": set(),
    "cannot-keep-copy": {"replica-link-down"},
    "hung-disk": {"disk-error"},
}
"""The conditions that explain all else about a node, with the causes that the rules mistake them for."""
_CAUSED_BY_PEERS = frozenset({"catching-up", "data-in-doubt", "too-few-replicas", "handoff"})
"""These follow the rules' findings, which tell what is wrong with the other nodes."""


def with_node_conditions(poll: ClusterPoll, findings: list[Finding]) -> list[Finding]:
    """Merge the nodes' conditions into the rules' findings, with causes before their consequences."""
    causes: list[Finding] = []
    consequences: list[Finding] = []
    for member, report in poll.live.items():
        conditions = [each for each in report.conditions.values() if each.code not in _LEFT_TO_RULES]
        overriding = [each for each in conditions if each.code in _OVERRIDES]
        for condition in overriding or conditions:
            mistakes = _findings_about(member, findings, _OVERRIDES.get(condition.code, set()))
            findings = [each for each in findings if each not in mistakes]
            if _is_covered(poll, member, condition, findings):
                continue
            finding = condition_finding(poll, member, condition)
            if condition.code == "empty-primary":
                finding = _advise_on_empty_primary(poll, member, finding)
            if finding.is_warning or condition.code in _CAUSED_BY_PEERS:
                consequences.append(finding)
            else:
                causes.append(finding)
    return [*causes, *findings, *consequences]


def _findings_about(member: Member, findings: Sequence[Finding], causes: set[str]) -> list[Finding]:
    return [each for each in findings if each.cause in causes and (member.id in each.nodes or not each.nodes)]


def _is_covered(poll: ClusterPoll, member: Member, condition: Condition, findings: Sequence[Finding]) -> bool:
    """Whether a rule has reported the same problem. A broken link may be reported at either end."""
    if condition.code == "not-in-sync":
        ends = member, poll.members.get(member.shard, member)
        return any(_findings_about(end, findings, _LINK) for end in ends)
    return bool(_findings_about(member, findings, _COVERED_BY.get(condition.code, set())))


def condition_finding(poll: ClusterPoll, member: Member, condition: Condition) -> Finding:
    """Turn a problem that a node reports into a finding. Most are warnings if clients are served."""
    report = poll.live[member]
    why_no_failover = report.recent_event_texts(Kind.NO_ELECTION, member.id)[-1:] if member.slots else []
    return Finding(
        condition.code,
        poll.with_addresses(condition.summary(member)),
        why_no_failover,
        poll.with_addresses(condition.remedy),
        [member.id, *sorted(condition.nodes)],
        condition.slots,
        can_stop_cluster=condition.code in _OVERRIDES,
        is_warning=not (condition.stops_clients or condition.code == "hung-disk"),
        safe_command=condition.command and node_command(report.node.address, *condition.command.split()),
    )


def _advise_on_empty_primary(poll: ClusterPoll, primary: Member, finding: Finding) -> Finding:
    """Name the replica to promote, or the missing ones, which the node's own remedy cannot do."""
    awaited = finding.nodes[1:]
    missing = [replica.id for replica in poll.replicas_of(primary) if poll.is_down(replica.id)]
    if missing:
        finding = replace(finding, nodes=[primary.id, *missing])
    successor = best_replica(poll, primary)
    if successor is not None and poll.live[successor].node.keys:
        if missing:  # one of them may have newer data, so the choice is the operator's
            return finding
        advice = f"If no replica takes over, send CLUSTER FAILOVER FORCE to {successor}, which has the data."
        command = shell_command("failover", poll.topology.seed, successor, "--force")
        return replace(finding, advice=advice, safe_command=command)
    if missing and poll.is_self_managing:
        last_resort = forced_repair(poll, also_lost=primary.slots)
    elif awaited and set(awaited) <= set(missing):
        commands = [shell_command("del-node", poll.topology.seed, node_id, "--yes") for node_id in awaited]
        warning = "To serve now, remove them from the cluster. This loses the keys that only they have"
        last_resort = LastResort(warning, " && ".join(commands), gives_up=awaited)
    else:
        return finding
    advice = "Start its replicas, which may have the last copy."
    return replace(finding, advice=advice, last_resort=last_resort)
