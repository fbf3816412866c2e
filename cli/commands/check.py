"""`shoal check`: report whether the nodes agree and all slots are covered and closed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.settings.differences import Comparison, Difference, compare
from shoal.cli.settings.eviction import eviction_risks
from shoal.cli.tasks import for_each
from shoal.cli.topology.advice import advise, advise_on_migration
from shoal.cli.topology.discovery import Cluster, expect_text, open_cluster
from shoal.cli.topology.durability import States, find_durable_problems
from shoal.cli.topology.health import check
from shoal.cli.topology.info_fields import parse_info
from shoal.cli.topology.key_counts import count_everywhere
from shoal.cli.topology.lost_nodes import lost_node_warnings
from shoal.cli.topology.migrations import running_migrations
from shoal.cli.topology.readiness import read_state
from shoal.cli.topology.reasons import reasons_in
from shoal.cli.topology.reports import describe, describe_health, print_summary, report
from shoal.cli.topology.single_shard import failover_warnings
from shoal.cli.topology.views import Topology
from shoal.cli.topology.zones import read_zones, zone_warnings
from shoal.cluster.slots import SLOT_COUNT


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
        view = cluster.view
        counts = await count_everywhere(cluster, range(SLOT_COUNT)) if search_multiple_owners else None
        health = check(view, counts)
        print_summary(view, printer)
        report(view, health, printer, owners=search_multiple_owners)
        sound = health.sound and not (search_multiple_owners and health.multiple_owners)
        migrations = [advise_on_migration(view, each) for each in await running_migrations(cluster)]
        advice = advise(view, health) + migrations
        for each in advice:
            printer.line(str(each))
        states = await _read_states(cluster)
        durable = list(find_durable_problems(view, states))
        for problem in durable:
            (printer.error if problem.fails_check else printer.warning)(f"{problem.summary} {problem.advice}")
        zones = await read_zones([cluster.connection(node.id) for node in view.nodes])
        warnings = [*lost_node_warnings(view), *failover_warnings(view), *zone_warnings(view, zones)]
        for text in warnings:
            printer.warning(text)
        is_waiting = any(each.is_outage for each in durable)
        if not (sound or is_waiting or health.unchecked or any(line.ranges for line in view.displaced)):
            search = " --search-multiple-owners" if search_multiple_owners else ""
            printer.line(
                f"Unless a reshard or failover is under way, repair this with: shoal fix {seed}{search}"
            )
        if any(lost.line.id not in health.running_unread for lost in view.unreachable):
            printer.warning("Not all nodes answer. Start them, or remove them with shoal del-node.")
        reasons = _check_reasons(view, states, printer, strict=strict) if sound else []
        absences = list(_absences(view, states)) if strict else []
        for text in absences:
            printer.error(text)
        comparison = await compare(view.nodes, {node.id: cluster.connection(node.id) for node in view.nodes})
        differences = _check_settings(comparison, printer, strict=strict)
        sound = sound and not any(each.fails_check for each in durable)
        sound = sound and not any(each.command for each in migrations)
        problems = [each.describe() for each in advice]
        findings: list[Json] = [
            {"cause": each.cause, "summary": each.summary, "advice": each.advice} for each in durable
        ]
        printer.document(
            {
                "sound": sound,
                "problems": problems,
                "reasons": reasons,
                "durable": findings,
                "availability": list(warnings),
                "differences": [each.describe() for each in differences],
                **describe_health(health),
                "nodes": describe(view),
            }
        )
    return 0 if sound and not (strict and (absences or reasons or differences)) else 1


async def _read_states(cluster: Cluster) -> States:
    states: dict[str, dict[str, str]] = {}

    async def read(node_id: str) -> None:
        with suppress(CliError):  # the user may not be allowed to run INFO
            states[node_id] = await read_state(cluster.connection(node_id))
            states[node_id] |= parse_info(
                expect_text(await cluster.connection(node_id).call("INFO", "reasons"))
            )

    await for_each([node.id for node in cluster.view.nodes], read)
    return states


def _check_reasons(view: Topology, states: States, printer: Printer, *, strict: bool) -> list[Json]:
    """Print each node's first reason not to serve or to be ready. `_absences` has the unlinked replicas."""
    found: list[Json] = []
    for node in view.nodes:
        reasons = reasons_in(states.get(node.id, {}))
        for reason in [each for each in reasons if each.stops != "upkeep" and each.name != "not-in-sync"][:1]:
            summary = reason.about(node.address)
            (printer.error if strict else printer.warning)(f"{summary} See shoal why {node.address}")
            found.append({"cause": reason.name, "summary": summary, "advice": reason.cure})
    return found


def _absences(view: Topology, states: States) -> Iterator[str]:
    """The nodes that are down, and the replicas that are not known to be connected."""
    for lost in view.unreachable:
        yield f"Node {lost} does not answer."
    for line in view.displaced:
        yield f"Node {line.id} has no address."
    for node in view.replicas:
        if node.id not in states:
            yield f"Replica {node.address} refuses INFO, so it may not be connected."
        elif states[node.id].get("master_link_status") != "up":
            yield f"Replica {node.address} is not connected to its primary. See shoal why {node.address}"


def _check_settings(comparison: Comparison, printer: Printer, *, strict: bool) -> list[Difference]:
    for subject, reason in comparison.refusals.items() if strict else ():
        printer.warning(f"Not all {subject} were compared, because {reason}.")
    differences = comparison.differences()
    for each in differences:
        (printer.error if strict else printer.warning)(str(each))
    for risk in eviction_risks(comparison):
        printer.warning(str(risk))
    return differences
