"""`shoal check`: report whether the nodes agree and all slots are covered, closed and served."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from shoal.cli.console.output import Json, Printer
from shoal.cli.local.voting import majority_warnings
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.settings.differences import Comparison, Difference, compare
from shoal.cli.settings.eviction import eviction_risks
from shoal.cli.topology.advice import advise, advise_on_migration
from shoal.cli.topology.conditions import InfoByNode, reported_conditions
from shoal.cli.topology.discovery import Cluster, open_cluster
from shoal.cli.topology.durability import DurableProblem, find_durable_problems
from shoal.cli.topology.health import check_slots
from shoal.cli.topology.key_counts import KeyCounts, count_everywhere
from shoal.cli.topology.lost_nodes import lost_node_warnings
from shoal.cli.topology.migrations import Migration, running_migrations
from shoal.cli.topology.outages import GRACE_SECONDS, Outage, find_outages, wait_for_service
from shoal.cli.topology.reports import describe_health, describe_nodes, print_check, print_summary
from shoal.cli.topology.views import Topology
from shoal.cli.topology.zones import Zones, read_zones, zone_warnings
from shoal.cluster.slots import SLOT_COUNT


class _Facts(NamedTuple):
    """What the check reads from the nodes besides CLUSTER NODES."""

    states: InfoByNode
    key_counts: KeyCounts | None
    migrations: list[Migration]
    zones: Zones
    settings: Comparison


async def run_check(
    seed: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    search_multiple_owners: bool,
    strict: bool = False,
) -> int:
    """Print the health report. Returns 0 if the cluster is sound, which it can be while a node is down.

    With `strict`, all nodes must also answer, serve, replicate and have the same settings.
    """
    async with open_cluster(seed, credentials) as cluster:
        facts = await cluster.read_despite_exits(lambda: _read_facts(cluster, search_multiple_owners))
    view = cluster.view
    states = facts.states
    health = check_slots(view, facts.key_counts)
    print_summary(view, printer)
    print_check(view, health, printer, owners=search_multiple_owners)
    are_slots_sound = health.sound and not (search_multiple_owners and health.multiple_owners)
    migrations = [advise_on_migration(view, each) for each in facts.migrations]
    advice = advise(view, health) + migrations
    for each in advice:
        printer.line(str(each))
    outages = find_outages(view, states)
    durable = _check_durability(view, states, printer)
    warnings = [*lost_node_warnings(view), *majority_warnings(view), *zone_warnings(view, facts.zones)]
    warnings += _redundancy_warnings(view, states)
    for text in warnings:
        printer.warning(text)
    has_durable_outage = any(each.is_outage for each in durable)
    has_displaced_owner = any(entry.ranges for entry in view.displaced)
    can_fix_help = not (has_durable_outage or health.unchecked or has_displaced_owner)
    if can_fix_help and not are_slots_sound:
        search = " --search-multiple-owners" if search_multiple_owners else ""
        printer.line(f"Unless a reshard or failover is under way, repair this with: shoal fix {seed}{search}")
    if any(lost.entry.id not in health.running_but_unreachable for lost in view.unreachable):
        printer.warning("Not all nodes answer. Start them, or remove them with shoal del-node.")
    reasons = _check_conditions(view, states, outages, printer, strict=strict) if are_slots_sound else []
    absences = list(_absences(view, states)) if strict else []
    for text in absences:
        printer.error(text)
    differences = _check_settings(facts.settings, printer, strict=strict)
    has_durable_problem = any(each.fails_check for each in durable)
    has_stuck_migration = any(each.command for each in migrations)
    sound = are_slots_sound and not (outages or has_durable_problem or has_stuck_migration)
    problems = [each.describe() for each in advice]
    findings: list[Json] = [
        {"cause": each.cause, "summary": each.summary, "advice": each.full_advice(view)} for each in durable
    ]
    printer.document(
        {
            "sound": sound,
            "problems": problems,
            "outages": [each.describe() for each in outages],
            "reasons": reasons,
            "durable": findings,
            "availability": list(warnings),
            "differences": [each.describe() for each in differences],
            **describe_health(health),
            "nodes": describe_nodes(view),
        }
    )
    fails_strict = strict and (absences or reasons or differences)
    return 0 if sound and not fails_strict else 1


async def _read_facts(cluster: Cluster, with_key_counts: bool) -> _Facts:
    states = await wait_for_service(cluster, GRACE_SECONDS if check_slots(cluster.view).sound else 0)
    links = {node.id: cluster.connection(node.id) for node in cluster.view.nodes}
    return _Facts(
        states=states,
        key_counts=await count_everywhere(cluster, range(SLOT_COUNT)) if with_key_counts else None,
        migrations=await running_migrations(cluster),
        zones=await read_zones(list(links.values())),
        settings=await compare(cluster.view.nodes, links),
    )


def _check_durability(view: Topology, states: InfoByNode, printer: Printer) -> list[DurableProblem]:
    problems = list(find_durable_problems(view, states))
    for each in problems:
        show = printer.error if each.fails_check else printer.warning
        show(f"{each.summary} {each.full_advice(view)}")
    return problems


def _check_conditions(
    view: Topology, states: InfoByNode, outages: Sequence[Outage], printer: Printer, *, strict: bool
) -> list[Json]:
    """Print each node's outage, or else its first condition that limits its service or its readiness.

    An outage is a primary that answers, but serves no keys or completes no writes.
    `_absences` reports the unlinked replicas.
    """
    stopped = {outage.primary.id: outage.condition for outage in outages}
    found: list[Json] = []
    for node in view.nodes:
        conditions = reported_conditions(states.get(node.id, {})).values()
        limiting = (each for each in conditions if not each.is_background_only and each.code != "not-in-sync")
        if condition := stopped.get(node.id) or next(limiting, None):
            summary = condition.summary(node.address)
            show = printer.error if strict or node.id in stopped else printer.warning
            show(f"{summary} See shoal why {node.address}")
            found.append({"cause": condition.code, "summary": summary, "advice": condition.remedy})
    return found


def _redundancy_warnings(view: Topology, states: InfoByNode) -> Iterator[str]:
    """Name the failed disks and stalled replicas, which clients may notice only after the next failure."""
    for node in view.nodes:
        for condition in reported_conditions(states.get(node.id, {})).values():
            if condition.reduces_redundancy:
                summary = node.with_addresses(condition.summary(node.address))
                yield f"{summary} See shoal why {node.address}"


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
