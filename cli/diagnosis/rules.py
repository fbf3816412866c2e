"""Runs all rules."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from shoal.cli.diagnosis import failover, hosts, reachability, slots
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.observe.survey import Survey

# Causes come before their consequences.
_RULES = (
    hosts.disk_errors,
    reachability.wrong_addresses,
    reachability.broken_bus_links,
    failover.lost_majority,
    failover.durable_shards,
    failover.stalled_failovers,
    reachability.unreadable_nodes,
    reachability.broken_primary_links,
    slots.equal_epochs,
    slots.uncovered_slots,
    slots.open_slots,
    slots.stalled_migrations,
    slots.stale_views,
    hosts.full_memory,
    hosts.wrong_clocks,
)


def diagnose(survey: Survey) -> list[Finding]:
    findings = [finding for rule in _RULES for finding in rule(survey)]
    if not any(finding.can_stop_cluster for finding in findings):
        findings += failover.not_serving(survey)
    return [replace(finding, evidence=_sentences(finding.evidence, survey)) for finding in findings]


def lasting(earlier: Sequence[Finding], later: Sequence[Finding]) -> list[Finding]:
    """The problems that two surveys share.

    Nodes are not read at the same instant, so one survey can show a slot without an owner while it moves. The
    causes may differ, because the second survey can see more.
    """
    return [
        new
        for new in later
        if any(new.slots & old.slots if new.slots else {*new.nodes} & {*old.nodes} for old in earlier)
    ]


def _sentences(texts: Sequence[str], survey: Survey) -> list[str]:
    return list(dict.fromkeys(f"{survey.with_names(text).rstrip('.')}." for text in texts if text))
