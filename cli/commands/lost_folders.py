"""Replace the local nodes whose folders are gone, for `shoal up` and `shoal restart`.

The order protects the other copies. A lost primary's newest replica takes over before an empty node gets
that address, because a replica of Redis would copy the empty node. A shard without a current copy is left
alone: its folders may yet return, and only `shoal fix` gives up writes.
"""

from __future__ import annotations

import io
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import trio

from shoal.cli.atomic_files import replace_file
from shoal.cli.commands.create import replace_lost_node
from shoal.cli.console.output import Printer
from shoal.cli.diagnosis.reachability import best_replica
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.membership import Membership, mark_lost, offset_to_reach, seed_addresses
from shoal.cli.local.single_nodes import start_node
from shoal.cli.local.startup import START_TIMEOUT, NotReadyError
from shoal.cli.local.state import (
    REPLACES_FILE,
    SETTINGS_FILE,
    LocalCluster,
    node_directory,
    require_state,
    writing_to,
)
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.observe.cluster_poll import poll_from_view
from shoal.cli.observe.node_report import NodeReport
from shoal.cli.repair.lost_nodes import Recovery, absent_owners, apply_recovery, plan_recovery, require_down
from shoal.cli.tasks import POLL_SECONDS, for_each
from shoal.cli.topology.discovery import Cluster, open_cluster, read_node
from shoal.cli.topology.liveness import is_alone, known_ids, primary_for_replacement
from shoal.cli.topology.readiness import read_states
from shoal.cli.topology.remedies import shell_command
from shoal.cli.topology.views import LiveNode, NodeEntry, Topology


async def replace_lost_nodes(
    directory: Path, members: Membership, ports: Collection[int], credentials: Credentials, printer: Printer
) -> None:
    """Start an empty node for each of these lost ones, and have it copy its shard.

    All other members must have loaded, and the caller holds the lock. Raises NotReadyError.
    """
    local = require_state(directory)
    seed = seed_addresses(local)[0]
    for port in members.lost:
        _require_no_data(directory, local, port)
    with _as_not_ready(local):
        async with open_cluster(seed, credentials) as cluster:
            await _require_copies(cluster, local, members.lost)
            mark_lost(directory, members)
            await _promote_replicas(cluster, members.lost, printer)
            view = cluster.view
        new_primaries = _shards_to_restore(view, local, {port: members.lost[port] for port in ports})
        for port in sorted(ports, key=lambda each: members.lost[each].id not in new_primaries):
            printer.step(f"Replacing node {port}, whose files are gone")
            if not local.process_of(port).is_alive():
                await _start_empty(directory, port, seed.port, credentials)
            address = Address(local.host, port)
            for text in await _join(view, address, members.lost[port], new_primaries, credentials):
                if not any(entry.id[:8] in text for entry in members.lost.values()):
                    printer.warning(text)
            (node_directory(directory, port) / REPLACES_FILE).unlink()
            printer.line(f"Node {port} had lost its files. A new node has taken its place.")
    if new_primaries:
        printer.warning(f"A new shard has no slots yet. Run: {_scale_command(local)}")


@contextmanager
def _as_not_ready(local: LocalCluster) -> Iterator[None]:
    try:
        yield
    except NotReadyError:
        raise
    except CliError as failure:
        details = [*failure.details, f"To try again, run: {local.ensure_command}"]
        raise NotReadyError(f"cannot replace a node whose files are gone: {failure}", details) from None


def _require_no_data(directory: Path, local: LocalCluster, port: int) -> None:
    """Raise NotReadyError if only the node's identity is gone. A full sync would overwrite its data."""
    node_dir = node_directory(directory, port)
    storage = Storage.of(node_dir, local.directives, local.include_folder)
    if (storage.snapshot.exists() or storage.has_aof) and not storage.nodes_file.exists():
        raise NotReadyError(
            f"node {port} has data, but {storage.nodes_file} is gone",
            [f"Restore that file, or move {node_dir} away. Then run: {local.ensure_command}"],
        )


async def _require_copies(cluster: Cluster, local: LocalCluster, lost: Mapping[int, NodeEntry]) -> None:
    """Raise CliError unless each primary that is down is a lost one, and has a replica with all its data."""
    await require_down(cluster)
    poll = poll_from_view(cluster.view, await read_states(cluster))
    owners = absent_owners(cluster.view)
    if not owners <= {entry.id for entry in lost.values()}:
        raise CliError("another primary is down too")
    if without_copy := {owner for owner in owners if best_replica(poll, poll.members[owner]) is None}:
        shards = [port for port, entry in lost.items() if {entry.id, entry.primary_id} & without_copy]
        names = " and ".join(map(str, shards))
        loss = f"no running node has the keys of node {names}, whose files are gone"
        raise _explain_loss(
            loss, "those keys, and rebuild the shard", cluster.seed, local, _scale_command(local)
        )
    for port, entry in lost.items():
        replica = best_replica(poll, poll.members[entry.id]) if entry.id in owners else None
        if replica and (missing := _missing_bytes(poll.live[replica], local)):
            loss = f"{replica} lacks {missing:,} bytes of writes of node {port}, whose files are gone"
            raise _explain_loss(loss, "those writes", cluster.seed, local)


def _known_offset(replica: NodeReport) -> int:
    """Return a replica's offset, or 0. An AOF may have none to compare."""
    return int(replica.number("slave_repl_offset"))


def _missing_bytes(replica: NodeReport, local: LocalCluster) -> int:
    """Return how far a replica is known to be behind."""
    offset = _known_offset(replica)
    wanted = offset_to_reach(replica.node.entry, Path(local.directory), local)
    return max(wanted - offset, 0) if offset else 0


async def _promote_replicas(cluster: Cluster, lost: Mapping[int, NodeEntry], printer: Printer) -> None:
    """Let the newest replica of each lost primary take over, and wait until the others follow it."""
    port_of = {entry.id: port for port, entry in lost.items()}
    poll = poll_from_view(cluster.view, await read_states(cluster))
    recovery = await plan_recovery(cluster)
    successors = [node for node in recovery.successors if node.entry.primary_id in port_of]
    forgotten = [node_id for node_id in recovery.forgotten if node_id in port_of]
    await apply_recovery(cluster, Recovery(successors, forgotten))
    for node in successors:
        former = port_of[node.entry.primary_id or ""]
        takeover = f"Node {node.address.port} takes over from {former}."
        if node.may_have_keys and not _known_offset(poll.live[poll.members[node.id]]):
            printer.error(f"{takeover} Its files do not show whether it had missed writes.")
        else:
            printer.line(takeover)

    async def follow_successors() -> bool:
        return not any(node.entry.primary_id in port_of for node in (await cluster.load()).replicas)

    await _wait_until(follow_successors, "a replica still follows the lost primary")


def _explain_loss(
    loss: str, given_up: str, seed: Address, local: LocalCluster, *last_steps: str
) -> NotReadyError:
    fix = shell_command("fix", seed, "--fix-with-unreachable-primaries", "--yes")
    return NotReadyError(
        loss,
        [
            "If you can restore the files, do so, and run:",
            f"   {local.ensure_command}",
            f"Otherwise give up {given_up}:",
            *(f"   {step}" for step in (fix, local.ensure_command, *last_steps)),
        ],
    )


def _shards_to_restore(
    view: Topology, local: LocalCluster, lost: Mapping[int, NodeEntry]
) -> dict[str, Address]:
    """Map the IDs of the lost primaries, whose slots `shoal fix` has given away, to their addresses."""
    missing = max(local.primaries - len(view.primaries), 0)
    followed = {entry.primary_id for entry in lost.values()}
    ports = [port for port, entry in lost.items() if entry.is_primary]
    ports.sort(key=lambda port: lost[port].id not in followed)
    return {lost[port].id: Address(local.host, port) for port in ports[:missing]}


async def _start_empty(directory: Path, port: int, seed_port: int, credentials: Credentials) -> None:
    """Start a node without data. If it has no configuration file, it gets the seed's."""
    settings = node_directory(directory, port) / SETTINGS_FILE
    if not settings.exists():
        with writing_to(directory):
            replace_file(settings, (node_directory(directory, seed_port) / SETTINGS_FILE).read_bytes(), 0o600)
    await start_node(directory, require_state(directory), port, credentials)


def _choose_primary(
    lost: NodeEntry, new_primaries: Mapping[str, Address], view: Topology, lost_id: str
) -> str | None:
    """Return the primary of a lost node's shard, or None if its replacement is to be that primary."""
    if lost_id in new_primaries:
        return None
    if new_primary := new_primaries.get(lost.primary_id or ""):
        return str(new_primary)
    successors = (node.id for node in view.primaries if node.entry.slot_bits & lost.slot_bits)
    return next(successors, None) or primary_for_replacement(view, lost_id)


async def _join(
    view: Topology,
    address: Address,
    lost: NodeEntry,
    new_primaries: Mapping[str, Address],
    credentials: Credentials,
) -> list[str]:
    """Make the empty node a member in place of the lost one. Returns the warnings."""
    seed = view.nodes[0]

    async def has_joined() -> bool:
        return not is_alone(await _read(address, credentials))

    async def has_dropped_address() -> bool:
        views = await for_each(view.nodes, lambda node: _read(node.address, credentials))
        return not any(each.id == lost.id and each.is_addressable for node in views for each in node.view)

    is_invited = seed.has_single_shard_directive and lost.id in known_ids(seed)
    if is_invited or seed.is_self_managing:
        await _wait_until(has_joined, f"{address} has not joined")
        return []
    await _wait_until(has_dropped_address, f"the others have not noticed the new node at {address}")
    quiet = Printer(out=io.StringIO())
    choose_primary = partial(_choose_primary, lost, new_primaries)
    add = partial(replace_lost_node, seed.address, address, lost.id, credentials, quiet, choose_primary)
    try:
        await add()
    except ConnectionLostError:  # a durable primary without replicas drops its clients once
        await add()
    return quiet.warnings


async def _read(address: Address, credentials: Credentials) -> LiveNode:
    async with connected(address, credentials) as link:
        return await read_node(link)


async def _wait_until(is_done: Callable[[], Awaitable[bool]], failure: str) -> None:
    deadline = trio.current_time() + START_TIMEOUT
    while not await is_done():
        if trio.current_time() > deadline:
            raise CliError(failure)
        await trio.sleep(POLL_SECONDS)


def _scale_command(local: LocalCluster) -> str:
    return f"shoal scale {local.ports[0]} --primaries {local.primaries}"
