"""Moves a primary's role to a replica and back, without losing a write."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from io import StringIO
from typing import NoReturn

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.startup import until_stalled
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.rolling.health import find_problem
from shoal.cli.tasks import POLL_SECONDS, first_of
from shoal.cli.topology.discovery import Cluster, open_cluster, read_info, read_node
from shoal.cli.topology.promotion import Mode, choose_replica, promote, wait_until_settled
from shoal.cli.topology.readiness import Progress, is_serving, read_state
from shoal.cli.topology.views import LiveNode, Topology

_FAILOVER_SECONDS = 30.0
_REDIRECT_SECONDS = 1.0
"""How long a former primary redirects its clients before it stops, so that they know its successor."""


def has_successor(view: Topology, node: LiveNode) -> bool:
    """Whether a node has slots, and a replica that may take them over."""
    willing = [each for each in view.replicas_of(node.id) if "nofailover" not in each.entry.flags]
    return bool(node.entry.ranges and willing)


@asynccontextmanager
async def role_kept(address: Address, credentials: Credentials, printer: Printer) -> AsyncIterator[None]:
    """Let a replica serve in place of a primary while the block restarts that one.

    A restart may be what a sick cluster needs, so this never fails. In such a cluster, a replica takes over
    only if the node's shutdown has it do so.
    """
    async with AsyncExitStack() as cleanup:
        primary = None
        try:
            if await _has_replicas(address, credentials):
                cluster = await cleanup.enter_async_context(open_cluster(address, credentials))
                primary = cluster.view.nodes[0]
                _, problem = await find_problem(cluster, ())
                if has_successor(cluster.view, primary) and not problem:
                    await hand_over(cluster, primary, printer)
        except CliError as failure:
            if primary is not None:
                printer.warning(f"{address} stops without a handover, because {failure}.")
        yield
        if primary is not None:
            try:
                await _return_role(cluster, primary, printer)
            except CliError as failure:
                printer.warning(f"{address} is not a primary again: {failure}.")
                printer.line(f"Once it is in sync, run: shoal failover {address}")


async def _has_replicas(address: Address, credentials: Credentials) -> bool:
    """Ask only the node itself, because each peer that hangs would cost a timeout."""
    async with connected(address, credentials) as link:
        node = await read_node(link)
    return any(entry.primary_id == node.id for entry in node.view)


async def _return_role(cluster: Cluster, primary: LiveNode, printer: Printer) -> None:
    """If another node has the slots of a restarted primary, let the latter catch up and take over again."""

    async def wait_until_in_sync() -> LiveNode:
        while True:
            with suppress(CliError):  # it refuses commands while it loads its copy
                node = (await cluster.load()).find(primary.id)
                if not node.is_primary and is_serving(await read_state(cluster.connection(node.id))):
                    return node
            await trio.sleep(POLL_SECONDS)

    async def fail_when_stalled() -> NoReturn:
        await until_stalled([primary.address], cluster.credentials, printer, Progress(), _FAILOVER_SECONDS)
        raise CliError("it has not caught up with its successor")

    others = (node for node in (await cluster.load()).primaries if node.id != primary.id)
    if any(node.entry.slot_bits & primary.entry.slot_bits for node in others):
        await hand_back(cluster, await first_of(wait_until_in_sync, fail_when_stalled), printer)


async def hand_over(cluster: Cluster, primary: LiveNode, printer: Printer) -> None:
    """Promote the best replica of a primary that is about to stop."""
    successor = await choose_replica(cluster, primary, Mode.NORMAL)
    printer.step(f"Handing over from {primary.address} to {successor.address}")
    had_clients = await _has_clients(cluster, primary)  # a single shard disconnects them when it hands over
    await take_over(cluster, successor)
    if had_clients or await _has_clients(cluster, primary):
        await trio.sleep(_REDIRECT_SECONDS)


async def _has_clients(cluster: Cluster, node: LiveNode) -> bool:
    """Whether anybody but this tool is connected to a node."""
    return (await read_info(cluster.connection(node.id), "clients")).get("connected_clients") != "1"


async def hand_back(cluster: Cluster, former_primary: LiveNode, printer: Printer) -> None:
    """Promote a former primary, which must be a replica that is in sync."""
    printer.step(f"Handing back to {former_primary.address}")
    await take_over(cluster, former_primary)


async def take_over(cluster: Cluster, replica: LiveNode) -> None:
    """Promote a replica, and wait until the other nodes follow it."""
    primary = cluster.view.find(replica.entry.primary_id or "")
    try:
        await promote(cluster, replica, Mode.NORMAL, _FAILOVER_SECONDS)
    except CliError:
        # It refuses the request if that of an interrupted run has just succeeded.
        if not (await read_node(cluster.connection(replica.id))).is_primary:
            raise
    deadline = trio.current_time() + _FAILOVER_SECONDS
    await wait_until_settled(cluster, replica, primary, deadline, Printer(out=StringIO()))
