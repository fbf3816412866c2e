"""One node of a local cluster that exists: starts it again, adds it, or discards it."""

from __future__ import annotations

import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.directives import effective_values, merge
from shoal.cli.local.folders import delete_node, require_unused
from shoal.cli.local.nodes import LocalNodes, ServerCommand, stop_processes
from shoal.cli.local.plug_ins import search_path
from shoal.cli.local.port_change import finish_port_change
from shoal.cli.local.ports import require_free_ports
from shoal.cli.local.state import (
    PRIVATE,
    SETTINGS_FILE,
    LocalCluster,
    locked,
    node_directory,
    require_state,
    save_state,
    writing_to,
)
from shoal.cli.local.storage_switch import turn_aof_off
from shoal.cli.network.addresses import BUS_PORT_OFFSET, MAX_PORT, Address
from shoal.cli.network.client import Credentials, connected
from shoal.cli.tasks import POLL_SECONDS, first_of
from shoal.support.processes import ProcessIdentity


def require_restartable(cluster: LocalCluster) -> None:
    """Raise CliError unless the program with which `shoal up` started the nodes is known and exists."""
    if not cluster.program:
        raise CliError("the program of this cluster is not recorded; run shoal down and shoal up once")
    if shutil.which(cluster.program[0]) is None:
        raise CliError(
            f"the program of this {cluster.kind}, {cluster.program[0]}, is gone, so no node can start; "
            "run shoal down and shoal up, which keep the data"
        )


def require_growable(cluster: LocalCluster) -> None:
    if cluster.standalone:
        raise CliError("a standalone server is always one node; start a cluster with shoal up")
    require_restartable(cluster)


async def start_node(
    directory: Path, cluster: LocalCluster, port: int, credentials: Credentials
) -> ProcessIdentity:
    """Start a node with the recorded command, and wait until it has loaded. The caller holds the lock."""
    finish_port_change(directory)
    address = Address(cluster.host, port)
    require_free_ports(cluster, [port], cluster.directives)
    command = ServerCommand(
        cluster.program,
        merge(cluster.directives, ()),
        {},
        search_path(cluster.python_path),
        cluster.include_folder,
    )
    nodes = LocalNodes(cluster, directory, command)
    started = nodes.start([port])
    save_state(directory, cluster.with_processes(started))
    await first_of(lambda: _wait_until_loaded(address, credentials), nodes.fail_on_first_exit)
    if port in nodes.unwanted_aofs:  # CONFIG SET or an edit of server.conf has changed its persistence
        async with connected(address, credentials) as link:
            await turn_aof_off(link, nodes.unwanted_aofs[port])
    return started[port]


async def start_new_node(directory: Path, address: Address, seed_port: int, credentials: Credentials) -> None:
    """Record and start a node that is configured like the seed. A node that was removed is used again."""
    with locked(directory):
        cluster = require_state(directory)
        port = address.port
        require_growable(cluster)
        if not cluster.process_of(seed_port).is_alive():
            raise CliError(f"the cluster in {directory} has no running node on port {seed_port}")
        if address.host != cluster.host:
            raise CliError(f"the nodes of this cluster run on {cluster.host}; give {cluster.host}:{port}")
        if port not in cluster.ports:
            require_free_ports(cluster, [port], cluster.directives)
            require_unused(directory, [port])
            cluster = replace(cluster, ports=(*cluster.ports, port)).with_processes({})
            save_state(directory, cluster)
            node_dir = node_directory(directory, port)
            with writing_to(directory):
                node_dir.mkdir(PRIVATE, exist_ok=True)
                shutil.copy(node_directory(directory, seed_port) / SETTINGS_FILE, node_dir)
        if not cluster.process_of(port).is_alive():
            await start_node(directory, cluster, port, credentials)


def configured_password(directory: Path, port: int) -> str | None:
    """The `requirepass` that a node starts with. CONFIG SET may have given the running ones another."""
    cluster = require_state(directory)
    values = effective_values(node_directory(directory, port), cluster.directives, cluster.include_folder)
    return values.get("requirepass") or None


def with_configured_password(credentials: Credentials, directory: Path, port: int) -> Credentials:
    """Complete a login without a password, so that the owner of the files needs none to restart a node."""
    return replace(credentials, password=credentials.password or configured_password(directory, port))


def unused_port(directory: Path, cluster: LocalCluster) -> int:
    """The lowest port after the first one that a new node can have."""
    first = cluster.ports[0]
    for port in range(first + 1, min(first + BUS_PORT_OFFSET, MAX_PORT)):
        if port not in cluster.ports:
            with suppress(CliError):
                require_free_ports(cluster, [port], cluster.directives)
                require_unused(directory, [port])
                return port
    raise CliError(f"there is no free port after {first} for another node")


async def discard_node(directory: Path, port: int) -> None:
    """Stop a node that was removed from the cluster, and delete its files. The caller holds the lock."""
    cluster = require_state(directory)
    await stop_processes(directory, [cluster.process_of(port)], needs_data=False)
    if port != cluster.ports[0]:  # the first port names the cluster
        others = {other: cluster.process_of(other) for other in cluster.ports if other != port}
        save_state(directory, replace(cluster, ports=tuple(others), processes=tuple(others.values())))
        delete_node(node_directory(directory, port), cluster)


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
