"""`shoal info`: show the keys, slots and replicas of each primary."""

from __future__ import annotations

from shoal.cli.console.output import Printer
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.health import check
from shoal.cli.topology.reports import describe, format_ranges, print_summary


async def run_info(seed: Address, credentials: Credentials, printer: Printer) -> int:
    """Print the summary. Returns 1 if a node is unreachable or a slot is uncovered."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view
        health = check(view)
        for lost in health.unreachable:
            printer.error(f"Node did not answer: {lost}")
        if health.uncovered:
            printer.error(f"Slots without an owner that answers: {format_ranges(health.uncovered)}")
        print_summary(view, printer, whole=not printer.errors)
        printer.document(
            {
                "keys": sum(node.keys for node in view.primaries),
                "uncovered": [list(pair) for pair in health.uncovered],
                "unreachable": list(health.unreachable),
                "nodes": describe(view),
            }
        )
    return 1 if printer.errors else 0
