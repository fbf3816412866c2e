"""`shoal info`: show each primary's keys, slots and replicas, or a standalone server's databases."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.console.wording import count
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.health import check_slots, describe_nodes, format_ranges, print_summary
from shoal.cli.topology.standalone import StandaloneNode, find_standalone
from shoal.cli.topology.views import Topology


async def run_info(seed: Address, credentials: Credentials, printer: Printer) -> None:
    """Print the summary. Fails if a node is unreachable or lacks its data, or a slot is uncovered."""
    if node := await find_standalone(seed, credentials):
        _report_standalone(node, printer)
    else:
        async with open_cluster(seed, credentials) as cluster:
            _report_cluster(cluster.view, printer)


def _report_cluster(view: Topology, printer: Printer) -> None:
    health = check_slots(view)
    for lost in health.unreachable:
        printer.error(f"Node did not answer: {lost}")
    if health.uncovered:
        printer.error(f"Slots without an owner that answers: {format_ranges(health.uncovered)}")
    print_summary(view, printer, whole=not printer.errors)
    printer.document(
        {
            "mode": "cluster",
            "keys": sum(node.keys for node in view.primaries),
            "uncovered": [list(pair) for pair in health.uncovered],
            "unreachable": list(health.unreachable),
            "unreachable_from_here": list(health.running_but_unreachable),
            "nodes": describe_nodes(view),
        }
    )


def _report_standalone(node: StandaloneNode, printer: Printer) -> None:
    role = f"a replica of {node.primary}" if node.primary else "a primary"
    printer.paragraph(
        f"{node.address} is a standalone server: {role}, with {count(len(node.replicas), 'replica')}."
    )
    for index, keys in node.keys.items():
        printer.line(f"   db{index}: {count(keys, 'key')}")
    for replica in node.replicas:
        printer.line(f"   replica {replica.address}: {replica.state}")
    for replica in node.replicas:
        if replica.state != "online":
            printer.error(f"The replica {replica.address} does not have its copy yet.")
    if node.primary and node.info.get("master_link_status") != "up":
        printer.error(f"The link to its primary {node.primary} is down, so its data may be outdated.")
    if node.info.get("loading") == "1":
        printer.error("It is still loading its data.")
    total = sum(node.keys.values())
    printer.result(f"{count(total, 'key')} in {count(len(node.keys), 'database')}." if total else "No keys.")
    printer.document(
        {
            "mode": "standalone",
            "address": str(node.address),
            "role": "replica" if node.primary else "primary",
            "primary": str(node.primary) if node.primary else None,
            "keys": total,
            "databases": {str(index): keys for index, keys in node.keys.items()},
            "replicas": [{"address": str(each.address), "state": each.state} for each in node.replicas],
        }
    )
