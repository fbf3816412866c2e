"""Finds the restarts that would lose data or stop clients, before the first node is restarted."""

from __future__ import annotations

import re
from collections.abc import Sequence

from shoal.cli.console.output import Printer, refuse_unless_forced, text_of
from shoal.cli.network.client import Client
from shoal.cli.rolling.handover import has_successor
from shoal.cli.topology.conditions import InfoByNode
from shoal.cli.topology.discovery import Cluster, read_info
from shoal.cli.topology.info_fields import needed_replicas
from shoal.cli.topology.views import LiveNode, Topology

_NEEDS_COPY = (
    "Add a replica with shoal add-node, or run CONFIG SET appendonly yes there, and then CONFIG REWRITE."
)


def has_only_copy(view: Topology, node: LiveNode) -> bool:
    """Whether a node serves or holds data, and no replica can take its place during a restart."""
    return node.is_primary and bool(node.entry.ranges or node.keys) and not has_successor(view, node)


async def refuse_losses(
    cluster: Cluster, nodes: Sequence[LiveNode], printer: Printer, *, force: bool
) -> None:
    """Raise CliError if restarting one of these nodes would lose its data."""
    losses = [
        f"{node.address} would lose its keys: no replica can take over, and {reason}."
        for node in nodes
        if has_only_copy(cluster.view, node) and (reason := await why_unsaved(cluster.connection(node.id)))
    ]
    refuse_unless_forced(printer, losses, _NEEDS_COPY, force=force)


async def warn_of_outages(
    cluster: Cluster, nodes: Sequence[LiveNode], states: InfoByNode, printer: Printer
) -> None:
    for node in nodes:
        if has_only_copy(cluster.view, node):
            printer.warning(f"No replica can take over from {node.address}, so its restart is an outage.")
        elif node.entry.ranges:
            least = await _read_directive(cluster.connection(node.id), "min-replicas-to-write")
            needed = max(needed_replicas(states[node.id]), int(least[:9]) if least.isdecimal() else 0)
            if needed >= len(cluster.view.replicas_of(node.id)):
                printer.warning(f"Writes to {node.address} need all replicas, so each restart stops them.")


async def why_unsaved(node: Client) -> str:
    """Explain why a node would not bring its data back after SIGTERM. Empty if it would."""
    info = await read_info(node, "persistence")
    if info.get("aof_enabled") == "1":
        return "it cannot write its AOF" if info.get("aof_last_write_status") == "err" else ""
    on_sigterm = (await _read_directive(node, "shutdown-on-sigterm")).split()
    if "nosave" in on_sigterm or not ("save" in on_sigterm or await _read_directive(node, "save")):
        return "it shows neither an AOF nor save rules in effect"
    return "its last snapshot has failed" if info.get("rdb_last_bgsave_status") == "err" else ""


async def count_lasting_keys(node: Client) -> int:
    """Count the keys without a TTL, which a restart must bring back."""
    databases = (await read_info(node, "keyspace")).values()
    counts = (re.match(r"keys=(\d{1,20}),expires=(\d{1,20})", text) for text in databases)
    return sum(int(each[1]) - int(each[2]) for each in counts if each)


async def _read_directive(node: Client, name: str) -> str:
    """Return a directive's value, or an empty string if the node does not tell."""
    match await node.call_many([("CONFIG", "GET", name)]):
        case [[_, bytes() as value]]:
            return text_of(value)
    return ""
