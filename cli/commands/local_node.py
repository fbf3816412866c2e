"""`shoal stop`, `kill`, `pause`, `resume` and `restart`: act on one node of a local cluster."""

from __future__ import annotations

import signal
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.nodes import (
    LocalNodes,
    ServerCommand,
    kill_processes,
    require_free_ports,
    stop_processes,
)
from shoal.cli.local.state import LocalCluster, ProcessIdentity, locked, require_state, save_state
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.node_names import resolve
from shoal.cli.tasks import POLL_SECONDS, first_of, until

_DONE = {"stop": "Stopped", "kill": "Killed", "pause": "Paused", "resume": "Resumed", "restart": "Restarted"}


async def run_on_node(
    action: str, directory: Path, node: Address, credentials: Credentials, printer: Printer
) -> int:
    """Perform one of the five actions, and return when it has taken effect."""
    with locked(directory):
        cluster = require_state(directory)
        index = await _find(cluster, node)
        address, process = cluster.addresses[index], cluster.processes[index]
        if action == "restart":
            process = await _restart(directory, cluster, index, credentials, printer)
        elif action == "stop":
            await _stop(directory, process, printer)
        elif action == "kill":
            await kill_processes([process])
        else:
            await _set_paused(process, address, is_paused=action == "pause")
    printer.ok(f"{_DONE[action]} node {address}.")
    printer.document({"address": str(address), "pid": process.pid})
    return 0


async def _find(cluster: LocalCluster, node: Address) -> int:
    if not cluster.formed:
        raise CliError("the cluster has not finished its first start; run shoal up")
    own = await resolve(cluster.host) | {LOCAL_HOST}  # a port alone has this host
    if node.port not in cluster.ports or not own & await resolve(node.host):
        raise CliError(f"no node {node} in this cluster; give one of {', '.join(map(str, cluster.ports))}")
    return cluster.ports.index(node.port)


async def _stop(directory: Path, process: ProcessIdentity, printer: Printer) -> None:
    if await stop_processes(directory, [process]):
        printer.warning("The node neither stopped nor saved data, and was killed.")


async def _restart(
    directory: Path, cluster: LocalCluster, index: int, credentials: Credentials, printer: Printer
) -> ProcessIdentity:
    if not cluster.program:
        raise CliError("an older version started this cluster; run shoal down and shoal up once")
    address, processes = cluster.addresses[index], list(cluster.processes)
    await _stop(directory, processes[index], printer)
    require_free_ports([address])
    nodes = LocalNodes(cluster, directory, ServerCommand(cluster.program, cluster.directives, {}))
    (processes[index],) = nodes.start([address.port])
    save_state(directory, replace(cluster, processes=tuple(processes)))
    await first_of(lambda: _wait_until_loaded(address, credentials), nodes.fail_on_first_exit)
    return processes[index]


async def _set_paused(process: ProcessIdentity, address: Address, *, is_paused: bool) -> None:
    process.signal(signal.SIGSTOP if is_paused else signal.SIGCONT)
    await until(lambda: process.is_paused() == is_paused or not process.is_alive())
    if not process.is_alive():
        raise CliError(f"node {address} is not running; start it with shoal restart {address.port}")


async def _wait_until_loaded(address: Address, credentials: Credentials) -> None:
    """Wait for any reply but LOADING, so that a restart works without the password."""
    while True:
        try:
            with suppress(ConnectionLostError):
                async with connected(address, credentials) as link:
                    await link.call("PING")
                    return
        except ReplyError as error:
            if error.code != "LOADING":
                return
        await trio.sleep(POLL_SECONDS)
