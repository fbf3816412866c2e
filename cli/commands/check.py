"""`shoal check`: report whether the nodes agree and all slots are covered, closed and served."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.wording import count
from shoal.cli.diagnosis import briefs
from shoal.cli.diagnosis.finding import Finding
from shoal.cli.diagnosis.rules import run_rules
from shoal.cli.diagnosis.service import (
    GRACE_SECONDS,
    find_outages,
    limited_nodes,
    lost_redundancy,
    wait_for_service,
)
from shoal.cli.diagnosis.settings import wildcard_addresses
from shoal.cli.errors import ReplyError
from shoal.cli.migration.hidden_keys import count_hidden_keys
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.observe.cluster_poll import ClusterPoll, poll_from_view
from shoal.cli.settings.differences import Comparison, Difference, compare
from shoal.cli.settings.eviction import eviction_risks
from shoal.cli.topology.conditions import InfoByNode
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.health import (
    Health,
    check_slots,
    describe_health,
    describe_nodes,
    print_full_check,
    print_summary,
)
from shoal.cli.topology.key_counts import KeyCounts, count_everywhere
from shoal.cli.topology.migrations import Migration, running_migrations
from shoal.cli.topology.views import Topology
from shoal.cluster.slot_sets import bits_of, ranges_to_bits
from shoal.cluster.slots import SLOT_COUNT


class _Facts(NamedTuple):
    """What the check reads from the nodes besides CLUSTER NODES."""

    states: InfoByNode
    key_counts: KeyCounts | None
    hidden_key_problems: list[str]
    migrations: list[Migration]
    settings: Comparison


async def run_check(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    search_multiple_owners: bool,
    strict: bool = False,
) -> None:
    """Print the health report. Succeeds if the cluster is sound, which it can be while a node is down.

    With `strict`, all nodes must also answer, serve, replicate and have the same settings.
    """
    async with open_cluster(seed, credentials) as cluster:
        facts = await cluster.read_despite_exits(lambda: _read_facts(cluster, search_multiple_owners))
    view = cluster.view
    states = facts.states
    health = check_slots(view, facts.key_counts)
    print_summary(view, printer)
    print_full_check(view, health, printer, owners=search_multiple_owners)
    are_slots_sound = health.sound and not (search_multiple_owners and health.multiple_owners)

    poll = poll_from_view(view, states, facts.migrations)
    findings = run_rules(poll)
    outages = find_outages(poll)
    migrations = list(briefs.migration_lines(poll, findings))
    broken = briefs.slot_lines(poll, findings)
    problems = [*broken, *_stray_lines(view, health), *migrations]
    for line in problems:
        printer.line(str(line))
    for text in facts.hidden_key_problems:
        printer.error(text)
    durable = _print_durable_findings(findings, printer)
    warnings = list(briefs.availability_lines(poll, findings))
    warnings += (briefs.condition_line(poll, each) for each in lost_redundancy(poll))
    warnings += map(str, wildcard_addresses(facts.settings.nodes, facts.settings.settings))
    for text in warnings:
        printer.warning(text)
    fix = f"shoal fix {seed}"
    has_durable_outage = any(each.can_stop_cluster for each in durable)
    if not (are_slots_sound or has_durable_outage) and all(line.command == fix for line in broken):
        search = " --search-multiple-owners" if search_multiple_owners else ""
        printer.line(f"Unless a reshard or failover is under way, repair this with: {fix}{search}")
    _print_down_nodes(view, findings, printer)
    reasons = _print_conditions(poll, outages, printer, strict=strict) if are_slots_sound else []
    absences = list(_absences(view, states)) if strict else []
    for text in absences:
        printer.error(text)
    differences = _check_settings(facts.settings, printer, strict=strict)
    has_durable_problem = not all(each.is_warning for each in durable)
    has_stuck_migration = any(each.command for each in migrations)
    sound = are_slots_sound and not (
        outages or has_durable_problem or has_stuck_migration or facts.hidden_key_problems
    )
    if not (sound or printer.errors):
        printer.fail("Not every slot is closed, and has all its keys on one owner.")
    printer.document(
        {
            "sound": sound,
            "problems": [line.describe() for line in problems],
            "outages": [briefs.describe_outage(poll, each) for each in outages],
            "reasons": list(map(_describe, reasons)),
            "durable": list(map(_describe, durable)),
            "availability": list(warnings),
            "differences": [each.describe() for each in differences],
            **describe_health(health),
            "nodes": describe_nodes(view),
        }
    )


async def _read_facts(cluster: Cluster, with_key_counts: bool) -> _Facts:
    states = await wait_for_service(cluster, GRACE_SECONDS if check_slots(cluster.view).sound else 0)
    links = {node.id: cluster.connection(node.id) for node in cluster.view.nodes}
    return _Facts(
        states=states,
        key_counts=await count_everywhere(cluster, range(SLOT_COUNT)) if with_key_counts else None,
        hidden_key_problems=await _hidden_key_problems(cluster) if with_key_counts else [],
        migrations=await running_migrations(cluster),
        settings=await compare(cluster.view.nodes, links),
    )


async def _hidden_key_problems(cluster: Cluster) -> list[str]:
    """Name the primaries with keys that they do not list. Only `shoal fix` may open slots to find them."""
    problems: list[str] = []
    for node in cluster.view.primaries:
        try:
            hidden = await count_hidden_keys(cluster.connection(node.id), node)
        except ReplyError as refusal:
            problems.append(str(refusal))
            continue
        if hidden.keys and not hidden.is_migrating:
            problems.append(
                f"{node.address} has {count(hidden.keys, 'key')} in slots that it does not serve. "
                f"See shoal fix {cluster.seed} --search-multiple-owners --dry-run"
            )
    return problems


def _describe(finding: Finding) -> Json:
    return {"cause": finding.cause, "summary": finding.summary, "advice": finding.full_advice}


def _stray_lines(view: Topology, health: Health) -> Iterator[briefs.SlotLine]:
    """Name the slots in which only the count of --search-multiple-owners has found a problem."""
    opened = bits_of(each.slot for each in health.open_slots)
    reported = opened | view.contested_bits | ranges_to_bits(health.uncovered)
    if strays := bits_of(health.multiple_owners) & ~reported:
        command = f"shoal fix {view.seed} --search-multiple-owners"
        yield briefs.SlotLine(strays, "have keys outside their owner", command)


def _print_durable_findings(findings: Sequence[Finding], printer: Printer) -> list[Finding]:
    """Print and return the findings about durable mode."""
    durable = [each for each in findings if each.cause.startswith("durable-")]
    for finding in durable:
        show = printer.warning if finding.is_warning else printer.error
        show(str(finding))
    return durable


def _print_down_nodes(view: Topology, findings: Sequence[Finding], printer: Printer) -> None:
    silent = {lost.entry.id for lost in view.unreachable}
    if down := [each for each in findings if each.cause == "node-down" and silent.issuperset(each.nodes)]:
        removal = ", or remove them with shoal del-node" if all(each.last_resort for each in down) else ""
        printer.warning(f"Not all nodes answer. Start them{removal}.")


def _print_conditions(
    poll: ClusterPoll, outages: Sequence[Finding], printer: Printer, *, strict: bool
) -> list[Finding]:
    """Print and return each node's outage, or else what limits it."""
    by_node = {finding.nodes[0]: finding for finding in (*limited_nodes(poll), *outages)}
    for finding in by_node.values():
        show = printer.error if strict or finding in outages else printer.warning
        show(briefs.condition_line(poll, finding))
    return list(by_node.values())


def _absences(view: Topology, states: InfoByNode) -> Iterator[str]:
    """The nodes that are down, and the replicas that are not known to be connected."""
    for lost in view.unreachable:
        yield f"Node {lost} does not answer."
    for entry in view.displaced:
        yield f"Node {entry.id} has no address."
    for node in view.replicas:
        if node.id not in states:
            yield f"Replica {node.address} refuses INFO, so it may not be connected."
        elif states[node.id].get("master_link_status") != "up":
            yield f"Replica {node.address} is not connected to its primary. See shoal why {node.address}"


def _check_settings(comparison: Comparison, printer: Printer, *, strict: bool) -> list[Difference]:
    if strict:
        for subject, reason in comparison.refusals.items():
            printer.warning(f"Not all {subject} were compared, because {reason}.")
    differences = comparison.differences()
    for each in differences:
        show = printer.error if strict else printer.warning
        show(str(each))
    for risk in eviction_risks(comparison):
        printer.warning(str(risk))
    return differences
