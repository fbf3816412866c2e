"""Forms and reshards an embedded cluster with the code of `shoal create` and `shoal reshard`."""

from __future__ import annotations

import json
import sys
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from io import StringIO
from pathlib import Path

import trio

from shoal.cli.console.output import Printer
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.local.certificates import client_options
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, open_links
from shoal.cli.planning.planner import plan_slots
from shoal.cli.planning.request import for_slots
from shoal.cli.topology.creation import form_cluster
from shoal.cli.topology.discovery import open_cluster
from shoal.cli.topology.slot_plans import plan_cluster
from shoal.support.own_connections import declare_own


async def _form(login: Credentials, ports: Sequence[int], replicas: int, data_nodes: int) -> None:
    """Join empty nodes. The first ones become the primaries. Witnesses follow the data nodes."""
    addresses = [Address(LOCAL_HOST, port) for port in ports]
    async with open_links(addresses, login) as links:
        await form_cluster(links, plan_cluster(addresses[:data_nodes], replicas))


async def _move_slots(login: Credentials, port: int, target_id: str, slots: Sequence[int]) -> None:
    async with open_cluster(Address(LOCAL_HOST, port), login) as cluster:
        owned = {node.id: node.slots for node in cluster.view.primaries}
        moves = plan_slots(for_slots(owned, cluster.view.find_primary(target_id).id, slots)).moves
        printer = Printer(as_json=True, out=StringIO())
        if moves:
            await move_slots(cluster, moves, printer, MigrateOptions(), force=True)
        if printer.errors:
            raise Error("; ".join(printer.errors))


_TASKS: dict[str, Callable[..., Awaitable[None]]] = {"form": _form, "move_slots": _move_slots}


def administer(task: str, password: str | None, directory: str, uses_tls: bool, *arguments: object) -> None:
    """Run trio in a thread of its own, because the caller's thread may already run an event loop."""
    root = Path(directory)
    tls = client_options(root) if uses_tls else None
    login = Credentials(password=password, tls=tls, on_connect=partial(declare_own, root))
    with public_errors(), ThreadPoolExecutor(1) as thread:
        thread.submit(lambda: trio.run(_TASKS[task], login, *arguments)).result()


if __name__ == "__main__":  # see isolation.py
    try:
        administer(*json.load(sys.stdin))
    except Error as problem:
        sys.exit(str(problem))
    print(*sys.argv[1:])
