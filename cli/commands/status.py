"""`shoal status`: show the nodes of any cluster, or a local standalone server."""

from __future__ import annotations

import shlex
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from shoal.cli.console.output import Json, Printer
from shoal.cli.console.terminal import print_stderr
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.banner import read_banner
from shoal.cli.local.client_settings import print_settings
from shoal.cli.local.current_run import run_folder
from shoal.cli.local.descriptions import describe_extra_ports, describe_standalone, read_info, role_of, url_of
from shoal.cli.local.membership import read_membership, seed_addresses
from shoal.cli.local.other_servers import target_advice
from shoal.cli.local.state import NO_PROCESS, LocalCluster, require_state
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, connected, open_links
from shoal.cli.tasks import for_each
from shoal.cli.topology.discovery import open_cluster, read_node
from shoal.cli.topology.health import describe_local, slots_or_primary, with_names
from shoal.cli.topology.info_fields import keys_by_database
from shoal.cli.topology.liveness import is_down
from shoal.cli.topology.readiness import is_serving, read_state
from shoal.cli.topology.views import LiveNode
from shoal.support.processes import ProcessIdentity

Answer = TypeVar("Answer")

_PORT_IS_TAKEN = "another server uses its port"
_HEADER = ("node", "role", "slots", "state", "link", "offset")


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

    def describe(self, address: Address) -> dict[str, Json]:
        facts = {"address": str(address), "state": self.serving, "link": self.link, "offset": self.offset}
        return {**describe_local(self.node, None), **facts}


@dataclass(frozen=True, slots=True)
class NoStatus:
    """Why a node gave no status. It is down or paused, or its state is unknown because it refused."""

    state: str
    reason: str

    @classmethod
    def after(cls, failure: CliError) -> NoStatus:
        return cls("down" if isinstance(failure, ConnectionLostError) else "unknown", str(failure))

    def describe(self, address: Address) -> dict[str, Json]:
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
    except CliError as failure:
        return NoStatus.after(failure)


async def _query(
    address: Address, node_id: str | None, process: ProcessIdentity, credentials: Credentials
) -> NodeStatus | NoStatus:
    """Read a cluster node's status. A node without a recorded process must have the expected id."""

    async def read(link: Client) -> NodeStatus:
        return NodeStatus(await read_node(link), await read_state(link))

    status = await _ask(address, process, credentials, read)
    if isinstance(status, NoStatus) or process.is_alive() or status.node.id == node_id:
        return status
    return NoStatus("down", f"node {address} is not running, and {_PORT_IS_TAKEN}")


async def run_status(directory: Path, credentials: Credentials, printer: Printer) -> int:
    """Print one row per member of a local server. Returns 1 unless all are serving."""
    cluster = require_state(directory)
    show = _show_standalone if cluster.standalone else _show_cluster
    described = await show(directory, cluster, credentials, printer)
    if url := url_of(directory, cluster):
        printer.line(f"URL: {url}")
    reasons = printer.errors
    has_lost_port = any(_PORT_IS_TAKEN in reason for reason in reasons)
    if not (cluster.alive or cluster.standalone or has_lost_port or run_folder()):
        reasons = ["The cluster is stopped. Start it with:", f"shoal up --dir {shlex.quote(str(directory))}"]
    for reason in reasons:
        printer.line(reason)
    if printer.errors and not cluster.alive:
        for line in target_advice(cluster.ports[0]):
            print_stderr(line)
    printer.document(
        {
            "directory": str(directory),
            "standalone": cluster.standalone,
            **({"url": url} if url else {}),
            "nodes": described,
        }
    )
    return 1 if printer.errors else 0


async def run_remote_status(seed: Address, credentials: Credentials, printer: Printer) -> int:
    """Print one row per member of a cluster that `shoal up` has not started. Returns 1 unless all serve."""
    async with open_cluster(seed, credentials) as cluster:
        view = cluster.view

        async def read(node: LiveNode) -> NodeStatus | NoStatus:
            try:
                return NodeStatus(node, await read_state(cluster.connection(node.id)))
            except CliError as failure:
                return NoStatus.after(failure)

        statuses = await for_each(view.nodes, read)
    answers = [(node.address, status) for node, status in zip(view.nodes, statuses, strict=True)]
    for absent in view.unreachable:
        state = "down" if is_down(view, absent.entry.id) else "unknown"
        answers.append((absent.address, NoStatus(state, absent.symptom)))
    answers.sort(key=lambda answer: (answer[0].host, answer[0].port))
    rows = _rows(answers, printer)
    printer.table(_HEADER, [[with_names(name, view, printer), *cells] for name, *cells in rows])
    displaced = [each for each in view.absent if each not in view.unreachable]
    printer.errors += [f"node {each} is down: {each.reason}" for each in displaced]
    for reason in printer.errors:
        printer.line(reason)
    if printer.errors:
        printer.line(f"For the cause, run shoal why cluster {seed}")
    described = [answer.describe(address) for address, answer in answers]
    printer.document({"standalone": False, "nodes": described})
    return 1 if printer.errors else 0


async def run_client_settings(directory: Path, credentials: Credentials, printer: Printer) -> int:
    """For `--clients`: print the settings of client libraries and frameworks for a running local server."""
    cluster = require_state(directory)
    if not cluster.alive:
        raise CliError(f"the {cluster.kind} is stopped; start it with shoal up")
    async with open_links(seed_addresses(cluster), credentials) as links:
        banner = await read_banner(cluster, links, credentials)
    settings = banner.settings(cluster, directory)
    print_settings(settings, printer)
    printer.document({"settings": {label: [*lines] for label, lines in settings.items()}})
    return 0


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
    pids = {address: process.pid for address, process in processes.items() if process.is_alive()}
    for index, address in enumerate(ids):
        if address in processes and address not in pids and _is_refused(answers[index]):
            advice = f"start it with shoal restart {address.port}"
            if address.port in members.lost:
                advice = "its files are gone, see shoal why"
            answers[index] = NoStatus("down", f"{address} is not running; {advice}")
    pairs = list(zip(ids, answers, strict=True))
    rows = _rows(pairs, printer)
    described: list[Json] = []
    for row, (address, answer) in zip(rows, pairs, strict=True):
        pid = pids.get(address)
        row.append(str(pid or "-"))
        own: dict[str, Json] = {}
        if isinstance(answer, NodeStatus):
            own = {"pid": pid, **(describe_extra_ports(cluster, address.port) if pid else {})}
        described.append(answer.describe(address) | own)
    printer.table([*_HEADER, "pid"], rows)
    return described


def _is_refused(answer: NodeStatus | NoStatus) -> bool:
    return isinstance(answer, NoStatus) and "Connection refused" in answer.reason


def _rows(answers: Sequence[tuple[Address, NodeStatus | NoStatus]], printer: Printer) -> list[list[str]]:
    """Return the cells below `_HEADER`, and add the reason why each node does not serve to the errors."""
    nodes = [answer.node for _, answer in answers if isinstance(answer, NodeStatus)]
    rows = []
    for address, answer in answers:
        if isinstance(answer, NoStatus):
            rows.append([str(address), "-", "", answer.state, "-", "-"])
            printer.errors.append(answer.reason)
            continue
        if answer.serving != "ok":
            cluster_state = answer.state.get("cluster_state", "?")
            printer.errors.append(f"{address} is not serving: cluster_state {cluster_state}, {answer.link}")
        owned = slots_or_primary(answer.node, nodes, printer)
        link = "1 replica" if answer.link == "1 replicas" else answer.link  # scripts compare the JSON's value
        rows.append([str(address), answer.node.role, owned, answer.serving, link, answer.offset])
    return rows
