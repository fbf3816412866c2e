"""`shoal create`: form a cluster from empty nodes."""

from __future__ import annotations

import time
from collections.abc import Sequence

import trio

from shoal.cli.console.output import Printer, confirm
from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.client_settings import print_settings, sentinel_settings
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, Links, open_links
from shoal.cli.repair.reset_seed import refuse_if_still_member
from shoal.cli.tasks import for_each
from shoal.cli.topology.creation import all_vote, form_cluster, require_empty
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.durability import needed_replicas
from shoal.cli.topology.health import check_slots
from shoal.cli.topology.peers import read_peer_addresses
from shoal.cli.topology.progress import Progress
from shoal.cli.topology.readiness import read_state, wait_until_ready, why_not_ready
from shoal.cli.topology.rejoin import (
    are_one_cluster,
    make_idle_primaries_replicas,
    read_replacements,
    reconnect,
    wait_for_newcomers,
)
from shoal.cli.topology.reports import describe_health, describe_nodes, print_check
from shoal.cli.topology.single_shard import DURABLE_WITNESS, TWO_NODES, require_directives
from shoal.cli.topology.slot_plans import SAFE_PRIMARIES, Shard, plan_cluster
from shoal.cli.topology.views import LiveNode
from shoal.cli.topology.zones import read_zones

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
    single_shard: bool = False,
) -> int:
    """Create the cluster. With `if_needed`, accept nodes that already form one, or are rejoining it."""
    plan_cluster(addresses, replicas)  # refuse an impossible request before connecting
    started = time.monotonic()
    async with open_links(addresses, credentials) as links:
        if if_needed and await _wait_if_created(links, printer):
            printer.step("These nodes are one cluster already: waiting until it serves...")
            with trio.move_on_after(REJOIN_TIMEOUT):
                await reconnect(links)
        else:
            shards = await _plan(
                {address: links[address] for address in addresses},
                None if single_shard else replicas,
                printer,
            )
            if not confirm(printer, "Can I set the above configuration?", assume_yes=yes):
                printer.document({"nodes": []})
                return 1
            started = time.monotonic()
            printer.step(f"Assigning slots and joining {count(len(addresses), 'node')}...")
            await form_cluster(links, shards, Progress(printer))
        progress = Progress(printer)
        with progress.move_on_if_stalled(READY_TIMEOUT) as waiting:
            await wait_until_ready(links, progress)
            if single_shard and (idle := await make_idle_primaries_replicas(links)):
                printer.step(f"Waiting for {', '.join(map(str, idle))}, which joined without a role...")
                await wait_until_ready(links, progress)
        reasons = await why_not_ready(addresses, credentials) if waiting.cancelled_caught else []
        for reason in reasons:
            printer.error(
                f"The cluster is not ready, and made no progress for {READY_TIMEOUT:g} seconds: {reason}"
            )
        seconds = time.monotonic() - started
    async with open_cluster(addresses[0], credentials) as cluster:
        health = check_slots(cluster.view)
        print_check(cluster.view, health, printer)
        if primary := cluster.view.single_shard:
            printer.line(f"Every node answers as a Sentinel for the name {primary.sentinel_name}:")
            secured = credentials.password is not None
            print_settings(
                sentinel_settings(addresses, primary.sentinel_name, has_password=secured, tls_files={}),
                printer,
            )
        printer.document(
            {"seconds": round(seconds, 3), **describe_health(health), "nodes": describe_nodes(cluster.view)}
        )
        return 0 if health.sound and not waiting.cancelled_caught else 1


async def _wait_if_created(links: Links, printer: Printer) -> bool:
    """Whether the nodes are one cluster, after any that have lost their disks have rejoined it."""
    if await are_one_cluster(links):
        return True
    if (replacements := await read_replacements(links)) is None:
        return False
    if replacements.member.has_single_shard_directive:
        for node in replacements.newcomers:
            printer.step(f"Waiting until {node.address}, which has come back empty, rejoins its shard...")
    await wait_for_newcomers(links, replacements)
    return True


async def _plan(links: Links, replicas: int | None, printer: Printer) -> list[Shard]:
    """Choose and show the roles. Without a number of replicas, all nodes with data form a single shard."""
    nodes = await require_empty(list(links.values()))
    await _refuse_former_members(nodes, links, printer)
    members = [node for node in nodes if not node.is_witness]
    witnesses = [node for node in nodes if node.is_witness]
    if not members:
        raise CliError("all these nodes are witnesses, which hold no data; add nodes without cluster-witness")
    if replicas is None:
        require_directives([*members, *witnesses])
    zones = await read_zones(list(links.values()))
    addresses = [node.address for node in members]
    peers = await read_peer_addresses(links.values())
    hosts = {address: peer.ip for address, peer in peers.items()}
    shards = plan_cluster(addresses, len(members) - 1 if replicas is None else replicas, zones, hosts)
    _show_shards(shards, printer)
    for node in witnesses:
        printer.line(f"Adding witness {node.address}")
    for shard in shards:
        taken = [zones[address] for address in (shard.primary, *shard.replicas) if address in zones]
        if len(set(taken)) < len(taken):
            printer.warning(f"Some nodes in the shard of {shard.primary} are in the same zone")
    if replicas is None and len(nodes) == len(members) == 2:
        printer.warning(TWO_NODES)
    elif len(shards) < SAFE_PRIMARIES and not all_vote(nodes):
        printer.warning(
            f"{count(len(shards), 'primary')} cannot outvote a failed one: there will be no automatic "
            f"failover with fewer than {SAFE_PRIMARIES}."
        )
    if witnesses and len(members) == 2 and needed_replicas(await read_state(links[addresses[0]])):
        printer.warning(DURABLE_WITNESS)
    return shards


async def _refuse_former_members(nodes: Sequence[LiveNode], links: Links, printer: Printer) -> None:
    """Raise CliError if a node cannot take a new config epoch, or would take its former cluster's slots."""
    for node in nodes:
        if node.entry.config_epoch:
            raise CliError(
                f"Node {node.address} has been used before: its config epoch is already non-zero.",
                ["Send it CLUSTER RESET HARD, and run this again."],
            )
    await for_each(nodes, lambda node: refuse_if_still_member(node, links[node.address], printer))


def _show_shards(shards: Sequence[Shard], printer: Printer) -> None:
    nodes = sum(1 + len(shard.replicas) for shard in shards)
    amount = f"{nodes} nodes" if printer.mimics_redis_cli else count(nodes, "node")
    primary = "master" if printer.mimics_redis_cli else "primary"
    replicas = "slaves" if printer.mimics_redis_cli else "replicas"
    printer.step(f"Performing hash slots allocation on {amount}...")
    for number, shard in enumerate(shards):
        printer.line(f"{primary.title()}[{number}] -> Slots {shard.first} - {shard.last}")
    for shard in shards:
        for replica in shard.replicas:
            printer.line(f"Adding replica {replica} to {shard.primary}")
    if any(shard.shared_hosts for shard in shards):
        printer.warning(f"Some {replicas} are in the same host as their {primary}")
