"""`shoal status`: show the nodes of a local cluster."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError
from shoal.cli.local.state import require_state
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.readiness import is_serving, read_state
from shoal.cli.topology.reports import describe_local, slots_or_primary
from shoal.cli.topology.views import LiveNode


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The view and the INFO fields of a running node."""

    node: LiveNode
    state: dict[str, str]

    @property
    def serving(self) -> str:
        return "ok" if is_serving(self.state) else "fail"

    @property
    def link(self) -> str:
        if self.node.is_primary:
            return f"{self.state.get('connected_slaves', '?')} replicas"
        return self.state.get("master_link_status", "?")

    @property
    def offset(self) -> str:
        return self.state.get("master_repl_offset" if self.node.is_primary else "slave_repl_offset", "?")


async def run_status(directory: Path, credentials: Credentials, printer: Printer) -> int:
    """Print one row per node. Returns 1 unless all nodes are serving."""
    cluster = require_state(directory)
    paused = cluster.paused_addresses

    async def query(address: Address) -> NodeStatus | CliError:
        if address in paused:
            return CliError(f"{address} is paused; continue it with shoal resume {address.port}")
        try:
            async with connected(address, credentials) as link:
                return NodeStatus(await read_node(link), await read_state(link))
        except CliError as failure:
            return failure

    answers = await for_each(cluster.addresses, query)
    nodes = [answer.node for answer in answers if isinstance(answer, NodeStatus)]
    pids = [process.pid if process.is_alive() else None for process in cluster.processes]
    rows: list[list[str]] = []
    described: list[Json] = []
    for address, pid, answer in zip(cluster.addresses, pids, answers, strict=True):
        if isinstance(answer, CliError):
            rows.append(
                [str(address), "-", "", "paused" if address in paused else "down", "-", "-", str(pid or "-")]
            )
            described.append({"address": str(address), "state": "down", "reason": str(answer)})
            printer.errors.append(str(answer))
            continue
        if answer.serving != "ok":
            cluster_state = answer.state.get("cluster_state", "?")
            printer.errors.append(f"{address} is not serving: cluster_state {cluster_state}, {answer.link}")
        role = "primary" if answer.node.is_primary else "replica"
        owned = slots_or_primary(answer.node, nodes)
        rows.append([str(address), role, owned, answer.serving, answer.link, answer.offset, str(pid or "-")])
        facts = {"state": answer.serving, "link": answer.link, "offset": answer.offset}
        described.append({**describe_local(answer.node, pid), **facts})
    printer.table(["node", "role", "slots", "state", "link", "offset", "pid"], rows)
    printer.document({"directory": str(directory), "nodes": described})
    return 1 if printer.errors else 0
