"""`shoal create`: form a cluster from empty nodes."""

from __future__ import annotations

import io
import time
from collections.abc import Callable, Sequence
from contextlib import aclosing
from functools import partial

from shoal.cli.commands.add_node import run_add_node
from shoal.cli.commands.del_node import run_del_node
from shoal.cli.commands.restore_shard import fair_share, restore_shard
from shoal.cli.console.output import Printer, confirm
from shoal.cli.console.wording import count
from shoal.cli.diagnosis.plans import warn_of_new_cluster
from shoal.cli.diagnosis.resilience import too_few_voters
from shoal.cli.diagnosis.settings import wildcard_addresses
from shoal.cli.errors import CliError
from shoal.cli.local.client_settings import print_settings, sentinel_settings
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, Links, connected, open_links
from shoal.cli.observe.cluster_poll import poll_from_view
from shoal.cli.repair.advice import manual_steps, outage_advice, outage_problem
from shoal.cli.repair.existing_cluster import ExistingCluster, find_existing_cluster
from shoal.cli.repair.lost_shards import Shape, missing_shards, nodes_without_shard, unexplained_outsiders
from shoal.cli.repair.rejoin import make_idle_primaries_replicas, wait_for_nodes
from shoal.cli.repair.reset_seed import refuse_if_still_member
from shoal.cli.repair.successors import parse_shards
from shoal.cli.settings.reading import read_all
from shoal.cli.tasks import for_each
from shoal.cli.topology.creation import (
    StartingNodes,
    form_cluster,
    has_initial_epochs,
    is_partly_formed,
    not_empty_error,
    read_candidate,
    require_empty,
)
from shoal.cli.topology.discovery import Cluster, open_cluster, read_node
from shoal.cli.topology.health import check_slots, describe_health, describe_nodes, print_check
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.liveness import is_alone, known_ids, primary_for_replacement
from shoal.cli.topology.peers import read_peer_addresses
from shoal.cli.topology.planned import new_cluster
from shoal.cli.topology.readiness import (
    Progress,
    accepts_commands,
    read_state,
    wait_for_client_addresses,
    wait_until_ready,
    why_not_ready,
)
from shoal.cli.topology.replicas import read_zones
from shoal.cli.topology.single_shard import DURABLE_WITNESS, require_directives
from shoal.cli.topology.slot_plans import Shard, plan_cluster
from shoal.cli.topology.views import LiveNode, Topology
from shoal.cluster.slot_sets import ALL_SLOTS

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
) -> None:
    """Create the cluster, or finish what an interrupted run has begun.

    With `if_needed`, wait for nodes that are starting, and accept a cluster that exists if it serves.
    """
    plan_cluster(addresses, replicas)  # refuse an impossible request before connecting
    started = time.monotonic()
    per_primary = None if single_shard else replicas
    existing = None
    if if_needed:
        existing = await _find_existing(addresses, per_primary, credentials, printer, yes=yes)
    members = addresses
    if existing is not None:
        shape = Shape(len(addresses) // (replicas + 1), replicas + 1)
        members = await _complete_existing(existing, shape, credentials, printer, yes=yes)
    async with open_links(members, credentials) as links:
        if existing is None:
            shards = await _plan({address: links[address] for address in addresses}, per_primary, printer)
            if not confirm(printer, "Can I set the above configuration?", assume_yes=yes):
                printer.document({"nodes": []})
                return
            started = time.monotonic()
            printer.step(f"Assigning slots and joining {count(len(addresses), 'node')}...")
            await form_cluster(links, shards, Progress(printer))
        is_ready = await _wait_until_ready(links, printer, single_shard=single_shard)
        if is_ready:
            await wait_for_client_addresses(links)
    reasons = [] if is_ready else await why_not_ready(members, credentials)
    seconds = time.monotonic() - started

    async with open_cluster(members[0], credentials) as cluster:
        is_accepted = existing is not None and await _serves(cluster)
        report = printer.warning if is_accepted else printer.error
        for reason in reasons:
            report(f"The cluster is not ready, and made no progress for {READY_TIMEOUT:g} seconds: {reason}")
        health = check_slots(cluster.view)
        if is_accepted and not health.agreed_and_covered:  # as for a moment after each failover
            printer.warning(f"The nodes do not agree about the slots yet. See shoal check {members[0]}")
        else:
            print_check(cluster.view, health, printer)
        if not (is_accepted or (health.sound and is_ready) or printer.errors):
            printer.error(f"The cluster is not ready. See shoal why cluster {members[0]}")
        if printer.is_brief and health.sound and is_ready:
            printer.ok(f"The cluster serves, with {count(len(cluster.view.nodes), 'node')}.")
        await _warn_of_risks(cluster, printer, has_lost_nodes=bool(existing and existing.replacements))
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


async def _warn_of_risks(cluster: Cluster, printer: Printer, *, has_lost_nodes: bool) -> None:
    nodes = cluster.view.nodes
    settings = await read_all({node.id: cluster.connection(node.id) for node in nodes})
    findings = list(wildcard_addresses(nodes, settings))
    if has_lost_nodes:  # a whole shard may have been given up
        findings += too_few_voters(poll_from_view(cluster.view, {}))
    for finding in findings:
        printer.warning(str(finding))


async def _wait_until_ready(links: Links, printer: Printer, *, single_shard: bool) -> bool:
    """Wait until all these nodes serve. Returns False if they stop making progress."""
    progress = Progress(printer)
    with progress.move_on_if_stalled(READY_TIMEOUT) as waiting:
        await wait_until_ready(links, progress)
        if single_shard and (idle := await make_idle_primaries_replicas(links)):
            printer.step(f"Waiting for {', '.join(map(str, idle))}, which joined without a role...")
            await wait_until_ready(links, progress)
    return not waiting.cancelled_caught


async def _serves(cluster: Cluster) -> bool:
    """Whether every slot has an owner that accepts commands."""
    owners = [cluster.connection(node.id) for node in cluster.view.primaries if node.entry.ranges]
    states = await for_each(owners, read_state)
    return cluster.view.claimed_bits == ALL_SLOTS and all(map(accepts_commands, states))


async def _find_existing(
    addresses: Sequence[Address],
    replicas: int | None,
    credentials: Credentials,
    printer: Printer,
    *,
    yes: bool,
) -> ExistingCluster | None:
    """Wait for the nodes, and return their cluster if it exists. Raises CliError if it does not serve."""
    async with aclosing(StartingNodes(addresses, credentials)) as listed:
        existing = await wait_for_nodes(listed, printer, partial(_is_unfinished, listed.links, replicas))
    if existing is None:
        return None
    for stranger in existing.strangers:
        raise not_empty_error(stranger, stranger.keys)
    if not existing.serves:
        lines = [*listed.absent.values(), *outage_advice(existing)]
        if existing.replacements and yes and not existing.replaces_nodes:
            lines.append("Once the cluster serves, another run adds the empty nodes.")
        else:
            lines += manual_steps(existing)
        raise CliError(outage_problem(existing), [*lines, f"See shoal why cluster {existing.view.seed}"])
    printer.step("These nodes are one cluster already: waiting until it serves...")
    for address, reason in listed.absent.items():
        printer.warning(f"The cluster serves without {address}: {reason}")
    return existing


async def _complete_existing(
    existing: ExistingCluster, shape: Shape, credentials: Credentials, printer: Printer, *, yes: bool
) -> list[Address]:
    """Replace the members that have lost their disks, and warn of other outsiders. Returns the members."""
    if yes and not existing.replaces_nodes and existing.is_settled and existing.replacements:
        in_new_shards = await _restore_shards(existing, shape, credentials, printer)
        for node, lost in existing.replacements:
            if node.id in in_new_shards:
                continue
            try:
                await replace_lost_node(existing.view.seed, node.address, lost.id, credentials, printer)
            except CliError as failure:
                printer.warning(f"{node.address} could not replace node {lost.id}: {failure}")
        addresses = [node.address for node in (*existing.view.nodes, *existing.outsiders)]
        async with aclosing(StartingNodes(addresses, credentials)) as listed:
            existing = find_existing_cluster(await listed.read()) or existing
    for node in existing.outsiders:
        printer.warning(f"{node.address} is not a member, and the cluster serves without it.")
    spare = []
    if existing.outsiders and not existing.replaces_nodes:
        spare = await _nodes_without_shard(existing, credentials) + unexplained_outsiders(existing)
    for line in manual_steps(existing, missing_shards(existing, spare, shape)):
        printer.warning(line)
    return [node.address for node in existing.view.nodes]


async def _restore_shards(
    existing: ExistingCluster, shape: Shape, credentials: Credentials, printer: Printer
) -> set[str]:
    """Restore the shards whose nodes have all lost their disks. Returns the new IDs of those nodes."""
    new_shards = missing_shards(existing, await _nodes_without_shard(existing, credentials), shape)
    for nodes in new_shards:
        try:
            await restore_shard(existing, nodes, fair_share(existing, new_shards), credentials, printer)
        except CliError as failure:
            printer.warning(f"The shard of {nodes[0].address} is not restored yet: {failure}")
    return {node.id for nodes in new_shards for node in nodes}


async def _nodes_without_shard(existing: ExistingCluster, credentials: Credentials) -> list[LiveNode]:
    async with connected(existing.view.seed, credentials) as link:
        (reply,) = await link.call_many([("CLUSTER", "SHARDS")])
    return nodes_without_shard(existing, parse_shards(reply))


async def replace_lost_node(
    seed: Address,
    address: Address,
    lost_id: str,
    credentials: Credentials,
    printer: Printer,
    choose_primary: Callable[[Topology, str], str | None] = primary_for_replacement,
) -> None:
    """Add an empty node as a replica of the chosen primary, if there is one, and remove its former ID.

    That ID goes last, because it tells the next run that the replacement is unfinished.
    """
    printer.step(f"{address} has lost its data. Adding it again, in place of node {lost_id}...")
    async with open_cluster(seed, credentials) as cluster, connected(address, credentials) as link:
        node = await read_node(link)

    quiet = Printer(as_json=True, out=io.StringIO())
    if is_alone(node) or (node.is_primary and not node.entry.ranges):
        role = None if node.is_witness else choose_primary(cluster.view, lost_id)
        await run_add_node(address, seed, credentials, quiet, replica=False, primary_id=role)
    if any(lost_id in known_ids(member) for member in cluster.view.nodes):
        await run_del_node(
            seed, credentials, quiet, MigrateOptions(), node_id=lost_id, dry_run=False, yes=False
        )
    printer.repeat_problems(quiet)
    printer.warning(f"{address} came back empty, and has replaced node {lost_id}.")


async def _choose_shards(links: Links, replicas: int | None, nodes: Sequence[LiveNode]) -> list[Shard]:
    """Choose the roles. Without a number of replicas, all nodes with data form a single shard."""
    addresses = [node.address for node in nodes if not node.is_witness]
    if not addresses:
        raise CliError("all these nodes are witnesses, which hold no data; add nodes without cluster-witness")
    zones = await read_zones(list(links.values()))
    peers = await read_peer_addresses(links.values(), may_have_moved=True)
    hosts = {address: peer.ip for address, peer in peers.items()}
    return plan_cluster(addresses, len(addresses) - 1 if replicas is None else replicas, zones, hosts)


async def _is_unfinished(links: Links, replicas: int | None, nodes: Sequence[LiveNode]) -> bool:
    return is_partly_formed(nodes, await _choose_shards(links, replicas, nodes))


async def _plan(links: Links, replicas: int | None, printer: Printer) -> list[Shard]:
    """Choose and show the roles. Raises CliError unless the nodes are empty, or on their way to them."""
    nodes = await for_each(list(links.values()), read_candidate)
    shards = await _choose_shards(links, replicas, nodes)
    if is_partly_formed(nodes, shards):
        printer.step("An earlier run was interrupted. Finishing its work...")
    else:
        _refuse_used_epochs(await require_empty(list(links.values())))
    if not has_initial_epochs(nodes):  # otherwise the earlier run has checked this
        await for_each(nodes, lambda node: refuse_if_still_member(node, links[node.address], printer))
    members = [node for node in nodes if not node.is_witness]
    witnesses = [node for node in nodes if node.is_witness]
    if replicas is None:
        require_directives([*members, *witnesses])
    zones = await read_zones(list(links.values()))
    _show_shards(shards, printer)
    for node in witnesses:
        printer.line(f"Adding witness {node.address}")
    for shard in shards:
        taken = [zones[address] for address in (shard.primary, *shard.replicas) if address in zones]
        if len(set(taken)) < len(taken):
            printer.warning(f"Some nodes in the shard of {shard.primary} are in the same zone")
    warn_of_new_cluster(new_cluster(nodes, shards), printer)
    if witnesses and len(members) == 2 and needed_replicas(await read_state(links[members[0].address])):
        printer.warning(DURABLE_WITNESS)
    return shards


def _refuse_used_epochs(nodes: Sequence[LiveNode]) -> None:
    """Raise CliError if a node cannot take a new config epoch."""
    for node in nodes:
        if node.entry.config_epoch:
            raise CliError(
                f"Node {node.address} has been used before: its config epoch is already non-zero.",
                ["Send it CLUSTER RESET HARD, and run this again."],
            )


def _show_shards(shards: Sequence[Shard], printer: Printer) -> None:
    if printer.is_brief:
        rows = [
            (str(shard.primary), f"{shard.first}-{shard.last}", ", ".join(map(str, shard.replicas)) or "-")
            for shard in shards
        ]
        printer.table(("primary", "slots", "replicas"), rows)
    else:
        _show_shards_as_redis_cli(shards, printer)
    if any(shard.shared_hosts for shard in shards):
        primary, replicas = ("master", "slaves") if printer.mimics_redis_cli else ("primary", "replicas")
        printer.warning(f"Some {replicas} are in the same host as their {primary}")


def _show_shards_as_redis_cli(shards: Sequence[Shard], printer: Printer) -> None:
    nodes = sum(1 + len(shard.replicas) for shard in shards)
    printer.step(f"Performing hash slots allocation on {nodes} nodes...")
    for number, shard in enumerate(shards):
        printer.line(f"Master[{number}] -> Slots {shard.first} - {shard.last}")
    for shard in shards:
        for replica in shard.replicas:
            printer.line(f"Adding replica {replica} to {shard.primary}")
