"""`shoal create`: form a cluster from empty nodes."""

from __future__ import annotations

import time
from collections.abc import Sequence

import trio

from shoal.cli.console.output import Printer, confirm
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, open_links
from shoal.cli.topology.creation import form_cluster, require_empty
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.health import check
from shoal.cli.topology.readiness import wait_until_ready, why_not_ready
from shoal.cli.topology.rejoin import are_one_cluster, reconnect
from shoal.cli.topology.reports import describe, describe_health, report
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES, Shard, plan_cluster

REJOIN_TIMEOUT = 30.0
READY_TIMEOUT = 40.0


async def run_create(
    addresses: Sequence[Address],
    credentials: Credentials,
    printer: Printer,
    *,
    replicas: int,
    yes: bool,
    if_needed: bool,
) -> int:
    """Create the cluster. With `if_needed`, accept nodes that already form one."""
    shards = plan_cluster(addresses, replicas)
    started = time.monotonic()
    async with open_links(addresses, credentials) as links:
        if if_needed and await are_one_cluster(links):
            printer.step(f"These {len(addresses)} nodes are one cluster already: waiting until it serves...")
            with trio.move_on_after(REJOIN_TIMEOUT):
                await reconnect(links)
        else:
            await require_empty(list(links.values()))
            _show_shards(shards, printer)
            if not confirm(printer, "Can I set the above configuration?", assume_yes=yes):
                printer.document({"nodes": []})
                return 1
            started = time.monotonic()
            printer.step(f"Assigning slots and joining {len(addresses)} nodes...")
            await form_cluster(links, shards)
        with trio.move_on_after(READY_TIMEOUT) as waiting:
            await wait_until_ready(links)
        for reason in await why_not_ready(links) if waiting.cancelled_caught else ():
            printer.error(f"The cluster was not ready within {READY_TIMEOUT:g} seconds: {reason}")
        seconds = time.monotonic() - started
    async with open_cluster(addresses[0], credentials) as cluster:
        health = check(cluster.view)
        report(cluster.view, health, printer)
        printer.document(
            {"seconds": round(seconds, 3), **describe_health(health), "nodes": describe(cluster.view)}
        )
        return 0 if health.sound and not waiting.cancelled_caught else 1


def _show_shards(shards: Sequence[Shard], printer: Printer) -> None:
    nodes = sum(1 + len(shard.replicas) for shard in shards)
    printer.step(f"Performing hash slots allocation on {nodes} nodes...")
    for number, shard in enumerate(shards):
        printer.line(f"Master[{number}] -> Slots {shard.first} - {shard.last}")
    for shard in shards:
        for replica in shard.replicas:
            printer.line(f"Adding replica {replica} to {shard.primary}")
    if any(shard.shared_hosts for shard in shards):
        printer.warning("Some slaves are in the same host as their master")
    if len(shards) < SAFE_PRIMARIES:
        printer.warning(
            f"{len(shards)} primaries cannot outvote a failed one: there will be no automatic failover "
            f"with fewer than {SAFE_PRIMARIES}."
        )
