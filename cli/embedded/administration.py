"""Forms and reshards an embedded cluster with the code of `shoal create` and `shoal reshard`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from io import StringIO

import trio

from shoal.cli.console.output import Printer
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import run_plan
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, open_links
from shoal.cli.topology.creation import form_cluster
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.slot_plans import plan_cluster, plan_named_slots


def form(processes: Sequence[NodeProcess], replicas: int, data_nodes: int) -> None:
    """Join empty nodes. The first ones become the primaries. Witnesses follow the data nodes."""
    addresses = [Address(LOCAL_HOST, process.port) for process in processes]

    async def work() -> None:
        async with open_links(addresses, _login(processes[0])) as links:
            await form_cluster(links, plan_cluster(addresses[:data_nodes], replicas))

    _run(work)


def move_slots(target: NodeProcess, slots: Sequence[int]) -> None:
    async def work() -> None:
        async with open_cluster(Address(LOCAL_HOST, target.port), _login(target)) as cluster:
            owned = {node.id: node.slots for node in cluster.view.primaries}
            moves = plan_named_slots(owned, cluster.view.find_primary(target.id).id, slots)
            printer = Printer(as_json=True, out=StringIO())
            if moves and await run_plan(cluster, moves, printer, MigrateOptions()):
                raise Error("; ".join(printer.errors))

    _run(work)


def _login(process: NodeProcess) -> Credentials:
    return Credentials(password=process.password, on_connect=process.declare_own)


def _run(work: Callable[[], Awaitable[None]]) -> None:
    """Run trio in a thread of its own, because the caller's thread may already run an event loop."""
    with public_errors(), ThreadPoolExecutor(1) as thread:
        thread.submit(trio.run, work).result()
