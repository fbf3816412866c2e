"""Takes nodes that were just started to the point where they serve, and forms them into a new cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.descriptions import read_info
from shoal.cli.local.hosts import protected_mode_error
from shoal.cli.local.membership import Membership
from shoal.cli.local.state import LocalCluster
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Client, Credentials, Links, connected
from shoal.cli.tasks import first_of, for_each
from shoal.cli.topology.creation import form_cluster, require_empty
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.readiness import (
    Progress,
    pause_between_polls,
    wait_until_loaded,
    wait_until_ready,
    why_not_ready,
)
from shoal.cli.topology.slot_plans import plan_cluster

START_TIMEOUT = 40.0
_PROGRESS_CHECKS = 8
_SYNC_COUNTERS = ("master_sync_read_bytes", "current_save_keys_processed")


class NotReadyError(CliError):
    """The nodes run but do not all serve, and waiting has not helped or cannot help."""


@asynccontextmanager
async def when_ready(
    cluster: LocalCluster, members: Membership, credentials: Credentials, printer: Printer
) -> AsyncIterator[Links]:
    """Connect to the nodes and wait until all are ready. If slots are missing, wait until all have loaded."""
    has_all_slots = await _check_unmanaged(cluster, members, credentials, printer)
    async with _when_started(cluster, members, credentials, printer, must_serve=has_all_slots) as links:
        yield links


async def until_loaded(
    cluster: LocalCluster, members: Membership, credentials: Credentials, printer: Printer
) -> None:
    """Wait until the nodes have loaded their files. They need not serve."""
    async with _when_started(cluster, members, credentials, printer, must_serve=False):
        pass


@asynccontextmanager
async def _when_started(
    cluster: LocalCluster,
    members: Membership,
    credentials: Credentials,
    printer: Printer,
    *,
    must_serve: bool,
) -> AsyncIterator[Links]:
    addresses = [Address(cluster.host, port) for port in members.ports]
    links: dict[Address, Client] = {}
    progress = Progress(printer)
    started: list[Address] = []

    async def connect(address: Address) -> Client:
        link = await _connect(cluster, address.port, credentials, cleanup)
        started.append(address)
        progress.update("nodes have started", len(started), len(addresses))
        return link

    async def prepare() -> None:
        opened = await for_each(addresses, connect)
        links.update(zip(addresses, opened, strict=True))
        await wait_until_loaded(links)
        if not (cluster.standalone or cluster.formed):
            await _form(links, cluster, progress)
        if must_serve and not cluster.standalone:
            await wait_until_ready(links, progress)

    async def fail_when_stalled() -> None:
        await until_stalled(addresses, credentials, printer, progress, START_TIMEOUT)
        raise NotReadyError(
            f"the {cluster.kind} made no progress for {START_TIMEOUT:g} seconds; see shoal logs",
            await why_not_ready(addresses, credentials) if links else ["not all nodes accept connections"],
        )

    async with AsyncExitStack() as cleanup:
        await first_of(prepare, fail_when_stalled)
        yield links


async def until_stalled(
    addresses: Sequence[Address],
    credentials: Credentials,
    printer: Printer,
    progress: Progress,
    seconds: float,
) -> None:
    """Return after `seconds` without progress. Loading or copying data counts as progress too."""
    furthest: Counter[tuple[Address, str]] = Counter()  # so a sync that keeps starting over is no progress

    async def has_advanced(address: Address) -> bool:
        try:
            async with connected(address, credentials) as link:
                info = await read_info(link)
        except CliError:
            return False
        before = furthest.total()
        for name in _SYNC_COUNTERS:
            if info.get(name, "").isdecimal():
                furthest[address, name] = max(furthest[address, name], int(info[name][:20]))
        return info.get("loading") == "1" or furthest.total() > before

    has_said = False
    with progress.move_on_if_stalled(seconds):
        while True:
            await trio.sleep(seconds / _PROGRESS_CHECKS)
            if any(await for_each(addresses, has_advanced)):
                if not has_said:
                    printer.step("Waiting for the nodes to load or copy their data")
                has_said = True
                progress.restart_timeouts()


async def _check_unmanaged(
    cluster: LocalCluster, members: Membership, credentials: Credentials, printer: Printer
) -> bool:
    """Name the absent members that this tool cannot start. Returns False if one of them owns slots."""
    has_all_slots = True
    for address, entry in members.unmanaged.items():
        with suppress(CliError):
            async with connected(address, credentials) as link:
                if (await read_node(link)).id == entry.id:
                    continue
        has_all_slots &= not entry.ranges
        absent = f"Node {address} does not answer, and shoal up did not make it"
        if address in cluster.addresses and address.port in members.ids:
            printer.error(
                f"The folder of node {address.port} has the files of a node that was replaced. "
                f"Move it away, and run: {cluster.ensure_command}"
            )
        elif entry.ranges:
            printer.error(f"{absent}. It owns slots, so the cluster is not ready until you start it.")
        else:
            printer.warning(f"{absent}. Start it, or remove it with: shoal del-node {entry.id}")
    return has_all_slots


async def _connect(
    cluster: LocalCluster, port: int, credentials: Credentials, cleanup: AsyncExitStack
) -> Client:
    """Try until the node listens."""
    while True:
        try:
            return await cleanup.enter_async_context(connected(Address(cluster.host, port), credentials))
        except ConnectionLostError:
            await pause_between_polls(len(cluster.addresses))
        except ReplyError as error:
            if error.code == "DENIED":
                raise protected_mode_error(cluster) from error
            raise


async def _form(links: Links, cluster: LocalCluster, progress: Progress) -> None:
    """Form the cluster. First reset the nodes of an interrupted attempt, which have no keys yet."""
    nodes = await for_each(list(links.values()), read_node)
    for node in nodes:
        if node.keys:
            raise CliError(f"node {node.address} has keys of another cluster; choose another --dir or --port")
    for node in nodes:
        if len(node.view) > 1 or node.entry.ranges or node.entry.config_epoch:
            await links[node.address].call("CLUSTER", "RESET", "HARD")
    await require_empty(list(links.values()))
    await form_cluster(links, plan_cluster(cluster.addresses, cluster.replicas), progress)
