"""Forms, reshards and scales an embedded cluster with the code of the tool's commands."""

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
from shoal.cli.errors import ReplyError
from shoal.cli.local.certificates import client_options
from shoal.cli.migration.capacity import require_room
from shoal.cli.migration.key_mover import MigrateOptions
from shoal.cli.migration.plan_runner import move_slots
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, open_links
from shoal.cli.planning.planner import plan_slots
from shoal.cli.planning.proposal import propose
from shoal.cli.planning.request import Request, for_shares, for_slots
from shoal.cli.settings.joining import connect_to_new_node, copy_settings
from shoal.cli.topology.creation import form_cluster, wait_for_voters
from shoal.cli.topology.discovery import Cluster, open_cluster, read_node
from shoal.cli.topology.readiness import Progress, wait_until_ready
from shoal.cli.topology.slot_plans import plan_cluster
from shoal.cluster.plans import Move
from shoal.support.error_texts import KnownError
from shoal.support.own_connections import declare_own

_THRESHOLD_PERCENT = 1
_WAIT_SECONDS = 60.0


async def _form(login: Credentials, ports: Sequence[int], replicas: int, data_nodes: int) -> None:
    """Join empty nodes. The first ones become the primaries. Witnesses follow the data nodes."""
    addresses = [Address(LOCAL_HOST, port) for port in ports]
    async with open_links(addresses, login) as links:
        await form_cluster(links, plan_cluster(addresses[:data_nodes], replicas))


async def _move_slots(login: Credentials, port: int, target_id: str, slots: Sequence[int]) -> None:
    async with open_cluster(Address(LOCAL_HOST, port), login) as cluster:
        owned = {node.id: node.slots for node in cluster.view.primaries}
        moves = plan_slots(for_slots(owned, cluster.view.find_primary(target_id).id, slots)).moves
        await _run_moves(cluster, moves, force=True)


async def _run_moves(cluster: Cluster, moves: Sequence[Move], *, force: bool) -> None:
    printer = _silent_printer()
    if moves:
        await move_slots(cluster, moves, printer, MigrateOptions(), force=force)
    if printer.errors:
        raise Error("; ".join(printer.errors))


def _silent_printer() -> Printer:
    return Printer(as_json=True, out=StringIO())


async def _copy_settings(login: Credentials, seed_port: int, port: int) -> None:
    """Give a new node the users, functions and directives that the members have now."""
    async with (
        open_cluster(Address(LOCAL_HOST, seed_port), login) as cluster,
        connect_to_new_node(Address(LOCAL_HOST, port), login, ()) as new,
    ):
        node = await read_node(new.link)
        omissions = await copy_settings(
            cluster,
            new,
            node,
            None,
            _silent_printer(),
            only_functions=False,
            local_ids=[node.id],
            is_resumed=False,
        )
    if omissions:
        raise Error(" ".join(omissions))


async def _fill_shard(login: Credentials, seed_port: int, primary_id: str) -> None:
    """Give an empty shard its share. No slot moves between the others."""
    async with open_cluster(Address(LOCAL_HOST, seed_port), login) as cluster:
        await _within_timeout(partial(wait_until_ready, cluster.links, Progress()), "the new shard to serve")
        owners = [node.id for node in (await cluster.load()).primaries if node.entry.ranges]
        weights = dict.fromkeys((*owners, primary_id), 1)
        await _carry_out(cluster, for_shares(cluster.view, weights, _THRESHOLD_PERCENT, closed=owners))


async def _remove_shard(login: Credentials, seed_port: int, node_ids: Sequence[str]) -> None:
    """Drain a shard, and make the others forget its nodes in turn. Its primary comes last."""
    async with open_cluster(Address(LOCAL_HOST, seed_port), login) as cluster:
        weights = {node.id: int(node.id not in node_ids) for node in cluster.view.primaries}
        await _carry_out(cluster, for_shares(cluster.view, weights, _THRESHOLD_PERCENT, only_drain=True))
        links = {node.id: cluster.connection(node.id) for node in cluster.view.nodes}
        for node_id in node_ids:
            del links[node_id]
            for link in links.values():
                (reply,) = await link.call_many([("CLUSTER", "FORGET", node_id)])
                if isinstance(reply, ReplyError) and not KnownError.UNKNOWN_NODE.matches(reply):
                    raise reply
            await _within_timeout(partial(wait_for_voters, list(links.values())), "the voters to change")


async def _carry_out(cluster: Cluster, request: Request) -> None:
    moves = (await propose(cluster, request, _silent_printer(), by=None, force=False)).moves
    await require_room(cluster, moves, _silent_printer(), force=False)
    await _run_moves(cluster, moves, force=False)


async def _wait_for_voters(login: Credentials, ports: Sequence[int]) -> None:
    async with open_links([Address(LOCAL_HOST, port) for port in ports], login) as links:
        await _within_timeout(partial(wait_for_voters, list(links.values())), "the voters to change")


async def _within_timeout(wait: Callable[[], Awaitable[None]], what: str) -> None:
    with trio.move_on_after(_WAIT_SECONDS):
        await wait()
        return
    raise Error(f"waited {_WAIT_SECONDS:g} seconds for {what}")


_TASKS: dict[str, Callable[..., Awaitable[None]]] = {
    "form": _form,
    "move_slots": _move_slots,
    "copy_settings": _copy_settings,
    "fill_shard": _fill_shard,
    "remove_shard": _remove_shard,
    "wait_for_voters": _wait_for_voters,
}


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
