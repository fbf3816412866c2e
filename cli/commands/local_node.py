"""`shoal stop`, `kill`, `pause`, `resume` and `restart`: act on one node of a local cluster."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from pathlib import Path

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError
from shoal.cli.local.descriptions import configured_values
from shoal.cli.local.membership import claimants_of, read_membership, shard_peers
from shoal.cli.local.nodes import kill_processes, stop_processes
from shoal.cli.local.other_servers import container_advice
from shoal.cli.local.ports import node_at, require_free_ports
from shoal.cli.local.single_nodes import require_restartable, start_node, with_configured_password
from shoal.cli.local.state import LocalCluster, locked, node_directory, require_state
from shoal.cli.local.unsaved import require_aofs_in_use
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, connected, resolve
from shoal.cli.rolling.handover import role_kept
from shoal.cli.supervisor import signals
from shoal.cli.tasks import until
from shoal.cli.topology.discovery import read_node
from shoal.cluster.slots import home_slot
from shoal.support.processes import ProcessIdentity

_DONE = {"stop": "Stopped", "kill": "Killed", "pause": "Paused", "resume": "Resumed", "restart": "Restarted"}


async def run_on_node(
    action: str,
    directory: Path,
    node: Address,
    credentials: Credentials,
    printer: Printer,
    *,
    database: int | None,
) -> None:
    """Perform one of the five actions, and return when it has taken effect."""
    with locked(directory):
        cluster = require_state(directory)
        port = await _find_node(cluster, node)
        if database is not None and port != node.port:  # a plain port leads to all nodes
            port = _node_of_database(action, directory, cluster, database)
        address = Address(cluster.host, port)
        process = cluster.process_of(port)
        done = f"{_DONE[action]} node {address}."
        if action in ("stop", "restart"):
            require_aofs_in_use(directory, cluster, [port])
        if action == "restart":
            process = await _restart(directory, cluster, port, credentials, printer)
        elif action == "stop" and not process.is_alive():
            require_free_ports(cluster, [port], ())  # otherwise the user means another server
            done = f"Node {address} was not running."
        elif not process.is_alive():
            raise _not_running(address, action)
        elif action == "stop":
            await _stop(directory, cluster, port, credentials, printer)
        elif action == "kill":
            await kill_processes([process])
        else:
            await _set_paused(process, address, is_paused=action == "pause")
    printer.result(done)
    printer.document({"address": str(address), "pid": process.pid})


async def _find_node(cluster: LocalCluster, node: Address) -> int:
    """Return the `port` of the node that an address means, which may be that of its proxy."""
    if not cluster.formed:
        raise CliError(f"the {cluster.kind} has not finished its first start; run shoal up")
    own = await resolve(cluster.host) | {LOCAL_HOST}  # a port alone has this host
    if not (port := node_at(cluster, node.port)) or not own & await resolve(node.host):
        raise CliError(f"no node {node} in this cluster; give one of {', '.join(map(str, cluster.ports))}")
    return port


def _node_of_database(action: str, directory: Path, cluster: LocalCluster, database: int) -> int:
    """Return the port of the primary that has a database above 0, for a URL that names one.

    `resume` and `restart` undo a fault, so they prefer a former primary that is still paused or down.
    """
    databases = configured_values(directory, cluster).get("cluster-databases", "1")
    is_whole = databases.isdecimal() and 0 < database < int(databases)
    if not is_whole or not (ports := claimants_of(home_slot(database), directory, cluster)):
        raise CliError(
            f"database {database} names no single node; give one of {', '.join(map(str, cluster.ports))}"
        )
    if action not in ("resume", "restart"):
        return ports[0]
    for port in ports:
        process = cluster.process_of(port)
        if process.is_paused() or (action == "restart" and not process.is_alive()):
            return port
    return ports[0]


async def _restart(
    directory: Path, cluster: LocalCluster, port: int, credentials: Credentials, printer: Printer
) -> ProcessIdentity:
    """Restart a node. A primary hands over first, and then gets its role back."""
    require_restartable(cluster)
    restart = partial(restart_process, directory, cluster, port, credentials, printer)
    if cluster.standalone or not _is_running(cluster, port) or not node_directory(directory, port).exists():
        return await restart()
    login = with_configured_password(credentials, directory, port)
    async with role_kept(Address(cluster.host, port), login, printer):
        return await restart()


async def restart_process(
    directory: Path, cluster: LocalCluster, port: int, credentials: Credentials, printer: Printer
) -> ProcessIdentity:
    """Stop a node if it runs, and start it again. If its files are gone, an empty node replaces it."""
    require_restartable(cluster)
    process = cluster.process_of(port)
    if process.is_alive() and not (cluster.standalone or node_directory(directory, port).exists()):
        _require_other_copy(directory, cluster, port)
    await _stop(directory, cluster, port, credentials, printer)
    members = read_membership(directory, cluster)
    if port not in members.lost:
        return await start_node(directory, cluster, port, credentials)
    if not all(_is_running(cluster, other) for other in members.intact.ports):
        raise CliError(
            f"the files of node {port} are gone, and all other nodes must run to replace it",
            [f"Run: {cluster.ensure_command}"],
        )
    from shoal.cli.commands.lost_folders import replace_lost_nodes  # it imports most of the tool

    await replace_lost_nodes(directory, members, [port], credentials, printer)
    return require_state(directory).process_of(port)


def _require_other_copy(directory: Path, cluster: LocalCluster, port: int) -> None:
    """Raise CliError unless a node that cannot save has a running peer in its shard that can."""
    peers = shard_peers(port, directory, cluster)
    if any(_is_running(cluster, peer) for peer in peers):
        return
    backup = [f"To keep them, first run: shoal backup {port} FOLDER", f"Then: shoal kill {port}"]
    raise CliError(
        f"the folder of node {port} is gone, so its latest keys are only in memory",
        [f"First start its shard's other nodes: {cluster.ensure_command}"] if peers else backup,
    )


def _is_running(cluster: LocalCluster, port: int) -> bool:
    process = cluster.process_of(port)
    return process.is_alive() and not process.is_paused()


async def _stop(
    directory: Path, cluster: LocalCluster, port: int, credentials: Credentials, printer: Printer
) -> None:
    if not cluster.standalone and _is_running(cluster, port):
        await _hand_over(Address(cluster.host, port), with_configured_password(credentials, directory, port))
    if await stop_processes(directory, [cluster.process_of(port)]):
        printer.error("The node neither stopped nor saved data, and was killed. Unsaved writes are lost.")


async def _hand_over(address: Address, credentials: Credentials) -> None:
    """Have a primary promote a replica and exit, because a plain stop leaves its shard down.

    It keeps the options that the node has for SIGTERM.
    Success closes the connection. After any other outcome, the signal that follows stops the node.
    """
    with suppress(CliError):
        async with connected(address, credentials) as link:
            is_leader = bool((await read_node(link)).entry.ranges)
            match await link.call("CONFIG", "GET", "shutdown-on-sigterm"):
                case [_, bytes() as configured] if is_leader:
                    options = {*configured.split(), b"failover"} - {b"default"}
                    await link.call("SHUTDOWN", *sorted(options))


async def _set_paused(process: ProcessIdentity, address: Address, *, is_paused: bool) -> None:
    signals.set_paused(process, is_paused)
    await until(lambda: process.is_paused() == is_paused or not process.is_alive())
    if not process.is_alive():
        raise _not_running(address, "pause" if is_paused else "resume")


def _not_running(address: Address, action: str) -> CliError:
    return CliError(
        f"node {address} is not running; start it with shoal restart {address.port}",
        container_advice(action, address.port),
    )
