"""`shoal status`: show the nodes of a local cluster, or a standalone server."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from shoal.cli.console.output import Json, Printer
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.current_run import run_folder
from shoal.cli.local.descriptions import describe_extra_ports, describe_standalone, read_info, role_of, url_of
from shoal.cli.local.membership import read_membership
from shoal.cli.local.state import NO_PROCESS, LocalCluster, require_state
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.readiness import is_serving, read_state
from shoal.cli.topology.reports import describe_local, slots_or_primary
from shoal.cli.topology.views import LiveNode
from shoal.support.processes import ProcessIdentity

Answer = TypeVar("Answer")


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
        if self.node.is_witness:
            return "-"
        if self.node.is_primary:
            return f"{self.state.get('connected_slaves', '?')} replicas"
        return self.state.get("master_link_status", "?")

    @property
    def offset(self) -> str:
        return self.state.get(
            "master_repl_offset" if self.node.entry.is_primary else "slave_repl_offset", "?"
        )


@dataclass(frozen=True, slots=True)
class NoStatus:
    """Why a node gave no status. It is down or paused, or its state is unknown because it refused."""

    state: str
    reason: str

    def describe(self, address: Address) -> Json:
        state = "unknown" if self.state == "unknown" else "down"
        return {"address": str(address), "state": state, "reason": self.reason}


async def _ask(
    address: Address,
    process: ProcessIdentity,
    credentials: Credentials,
    read: Callable[[Client], Awaitable[Answer]],
) -> Answer | NoStatus:
    if process.is_paused():
        return NoStatus("paused", f"{address} is paused; continue it with shoal resume {address.port}")
    try:
        async with connected(address, credentials) as link:
            return await read(link)
    except ConnectionLostError as failure:
        return NoStatus("down", str(failure))
    except CliError as failure:
        return NoStatus("unknown", str(failure))


async def _query(
    address: Address, node_id: str | None, process: ProcessIdentity, credentials: Credentials
) -> NodeStatus | NoStatus:
    """Read a cluster node's status. A node without a recorded process must have the expected id."""

    async def read(link: Client) -> NodeStatus:
        return NodeStatus(await read_node(link), await read_state(link))

    status = await _ask(address, process, credentials, read)
    if isinstance(status, NoStatus) or process.is_alive() or status.node.id == node_id:
        return status
    return NoStatus("down", f"node {address} is not running, and another server uses its port")


async def run_status(directory: Path, credentials: Credentials, printer: Printer) -> int:
    """Print one row per member. Returns 1 unless all are serving."""
    cluster = require_state(directory)
    show = _show_standalone if cluster.standalone else _show_cluster
    described = await show(directory, cluster, credentials, printer)
    if url := url_of(directory, cluster):
        printer.line(f"URL: {url}")
    for reason in printer.errors:
        printer.line(reason)
    printer.document(
        {
            "directory": str(directory),
            "standalone": cluster.standalone,
            **({"url": url} if url else {}),
            "nodes": described,
        }
    )
    return 1 if printer.errors else 0


async def _show_standalone(
    directory: Path, cluster: LocalCluster, credentials: Credentials, printer: Printer
) -> list[Json]:
    address = cluster.addresses[0]
    process = cluster.process_of(cluster.ports[0])
    header = ["node", "role", "state", "keys", "pid"]
    pid = process.pid if process.is_alive() else None
    start = "restart" if run_folder() else f"up --dir {shlex.quote(str(directory))}"
    info: dict[str, str] | NoStatus = NoStatus(
        "down", f"{address} is not running; start it with shoal {start}"
    )
    if pid is not None:  # any other answer on its port would be from another server
        info = await _ask(address, process, credentials, read_info)
    if isinstance(info, NoStatus):
        printer.table(header, [[str(address), "-", info.state, "-", str(pid or "-")]])
        printer.errors.append(info.reason)
        return [info.describe(address)]
    if info.get("loading") == "1":
        printer.errors.append(f"{address} is loading its data")
    elif info.get("master_link_status", "up") != "up":
        printer.errors.append(f"{address} has no link to its primary")
    state = "fail" if printer.errors else "ok"
    keys = sum(keys_by_database(info).values())
    printer.table(header, [[str(address), role_of(info), state, str(keys), str(pid)]])
    return [{**describe_standalone(cluster, info), "state": state, "keys": keys}]


async def _show_cluster(
    directory: Path, cluster: LocalCluster, credentials: Credentials, printer: Printer
) -> list[Json]:
    members = read_membership(directory, cluster)
    own_ids = members.ids if cluster.processes else {}  # a copy of a folder has the ids of the original
    processes = {Address(cluster.host, port): cluster.process_of(port) for port in members.ports}
    ids = {address: own_ids.get(address.port) for address in processes}
    ids |= {address: entry.id for address, entry in members.unmanaged.items()}
    answers = await for_each(
        list(ids),
        lambda address: _query(address, ids[address], processes.get(address, NO_PROCESS), credentials),
    )
    nodes = [answer.node for answer in answers if isinstance(answer, NodeStatus)]
    pids = {address: process.pid for address, process in processes.items() if process.is_alive()}
    rows: list[list[str]] = []
    described: list[Json] = []
    for address, answer in zip(ids, answers, strict=True):
        pid = pids.get(address)
        if isinstance(answer, NoStatus):
            rows.append([str(address), "-", "", answer.state, "-", "-", str(pid or "-")])
            described.append(answer.describe(address))
            printer.errors.append(answer.reason)
            continue
        if answer.serving != "ok":
            cluster_state = answer.state.get("cluster_state", "?")
            printer.errors.append(f"{address} is not serving: cluster_state {cluster_state}, {answer.link}")
        role = answer.node.role
        owned = slots_or_primary(answer.node, nodes)
        link = "1 replica" if answer.link == "1 replicas" else answer.link  # scripts compare the JSON's value
        rows.append([str(address), role, owned, answer.serving, link, answer.offset, str(pid or "-")])
        facts = {"state": answer.serving, "link": answer.link, "offset": answer.offset}
        metrics = describe_extra_ports(cluster, address.port) if pid else {}
        described.append({**describe_local(answer.node, pid), **facts, **metrics})
    printer.table(["node", "role", "slots", "state", "link", "offset", "pid"], rows)
    return described
