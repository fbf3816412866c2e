"""`shoal backup`: save a snapshot of each primary, and the slot map."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import trio

from shoal.cli.backup_files import NODES_FILE, snapshot_name
from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials
from shoal.cli.network.snapshot_download import save_snapshot
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.health import Health, check
from shoal.cli.topology.migrations import running_migrations, wait_for_migrations
from shoal.cli.topology.reports import report
from shoal.cli.topology.views import LiveNode, Topology

_MIGRATION_TIMEOUT = 5.0


async def run_backup(seed: Address, credentials: Credentials, printer: Printer, *, directory: Path) -> int:
    """Write the snapshots and nodes.json. Returns 1 if a primary's data is missing."""
    async with open_cluster(seed, credentials) as cluster:
        await wait_for_migrations(cluster, printer, _MIGRATION_TIMEOUT)
        view = cluster.view
        health = check(view)
        report(view, health, printer)
        try:
            await trio.Path(directory).mkdir(parents=True, exist_ok=True)
        except OSError as problem:
            raise CliError(
                f"cannot make the folder {directory} ({problem.strerror}); name another one"
            ) from problem

        async def save(node: LiveNode) -> int:
            printer.step(f"Node {node.address} -> Saving RDB...")
            return await save_snapshot(
                node.address, credentials, directory / snapshot_name(node.address, node.id)
            )

        sizes = await for_each(view.primaries, save)
        if await running_migrations(cluster):
            printer.warning(
                "Slots are moving, so two snapshots may have the same keys. Back up again afterwards."
            )
    nodes = directory / NODES_FILE
    printer.line(f"Saving cluster configuration to: {nodes}")
    try:
        await trio.Path(nodes).write_text(describe_nodes(view, count_problems(view, health)))
    except OSError as problem:
        raise CliError(f"cannot write {nodes} ({problem.strerror}); name another folder") from problem
    if not health.sound:
        printer.line(
            "*** Cluster seems to have some problems, please be aware of it if you're going to restore this "
            "backup."
        )
    for lost in view.lost_primaries:
        printer.error(f"The keys of {lost.line.host}:{lost.line.port} are missing from this backup.")
    if not view.lost_primaries:
        printer.ok(f"Backup created into: {directory}")
    files = {
        snapshot_name(node.address, node.id): size for node, size in zip(view.primaries, sizes, strict=True)
    }
    printer.document({"directory": str(directory), "files": files})
    return 1 if view.lost_primaries else 0


def count_problems(view: Topology, health: Health) -> int:
    """Count as redis-cli does: one for disagreement, one for uncovered slots, one per list of open slots."""
    lists = [marks for node in view.nodes for marks in (node.line.migrating, node.line.importing) if marks]
    return len(lists) + bool(health.disagreeing) + bool(health.uncovered)


def describe_nodes(view: Topology, problems: int) -> str:
    """nodes.json in redis-cli's format: the fields, their names and their order."""
    return json.dumps([_describe(node, problems) for node in view.nodes], indent=2) + "\n"


def _describe(node: LiveNode, problems: int) -> Mapping[str, Json]:
    line = node.line
    fields: dict[str, Json] = {
        "name": node.id,
        "host": node.address.host,
        "port": node.address.port,
        "replicate": line.primary_id,
        "slots": [[first, last] if first != last else [first] for first, last in line.ranges],
        "slots_count": node.slot_count,
        "flags": ",".join(sorted(line.flags - {"myself"})),
        "current_epoch": line.config_epoch,
    }
    if problems:
        fields["cluster_errors"] = problems
    if line.migrating:
        fields["migrating"] = {str(slot): peer for slot, peer in line.migrating}
    if line.importing:
        fields["importing"] = {str(slot): peer for slot, peer in line.importing}
    return fields
