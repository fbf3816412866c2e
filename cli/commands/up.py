"""`shoal up`: start a cluster on this machine."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from shoal.cli.console.output import Printer
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.certificates import FOLDER, client_files
from shoal.cli.local.client_settings import print_settings, sentinel_settings
from shoal.cli.local.directives import without_secrets
from shoal.cli.local.folders import require_own, require_unused
from shoal.cli.local.membership import Membership, read_membership
from shoal.cli.local.nodes import LocalNodes, ServerCommand, find_free_ports, require_free_ports
from shoal.cli.local.processes import own_server
from shoal.cli.local.state import LocalCluster, default_directory, load_state, save_state
from shoal.cli.local.storage_switch import switch
from shoal.cli.network.addresses import BUS_PORT_OFFSET, LOCAL_HOST, Address
from shoal.cli.network.client import Client, Credentials, Links, connect, connected
from shoal.cli.tasks import POLL_SECONDS, first_of, for_each
from shoal.cli.topology.creation import form_cluster, require_empty
from shoal.cli.topology.discovery import read_node
from shoal.cli.topology.readiness import wait_until_loaded, wait_until_ready, why_not_ready
from shoal.cli.topology.reports import describe_local, slots_or_primary
from shoal.cli.topology.single_shard import failover_warnings
from shoal.cli.topology.slot_plans import plan_cluster
from shoal.cli.topology.views import LiveNode, Topology

START_TIMEOUT = 40.0
_EXIT_WAIT_SECONDS = 1.0
_REDIS_PY_TLS = ", ssl=True, ssl_ca_certs={cacert!r}, ssl_certfile={cert!r}, ssl_keyfile={key!r}"
DEFAULT_PRIMARIES = 3
DEFAULT_REPLICAS = 1
REPLICAS_WITH_SPARE = 2
"""The default with --durable and --single-shard. A shard then keeps working when one node is down."""


def _default_replicas(has_spare: bool) -> int:
    return REPLICAS_WITH_SPARE if has_spare else DEFAULT_REPLICAS


def choose_port(
    directory: str | None, host: str | None, primaries: int | None, replicas: int | None, *, has_spare: bool
) -> int:
    """The first port for `--port 0`. A cluster that already exists keeps its ports."""
    if directory and (recorded := load_state(Path(directory))):
        return recorded.ports[0]
    count = (primaries or DEFAULT_PRIMARIES) * (
        (_default_replicas(has_spare) if replicas is None else replicas) + 1
    )
    while True:
        port = find_free_ports(host or LOCAL_HOST, min(count, BUS_PORT_OFFSET))
        if directory or not default_directory(port).exists():
            return port


def choose_cluster(
    directory: Path,
    host: str | None,
    port: int,
    primaries: int | None,
    replicas: int | None,
    *,
    tls: bool,
    has_spare: bool,
) -> LocalCluster:
    """Return the cluster recorded in `directory`, or a new one. Omitted options default to the record."""
    recorded = load_state(directory)
    if recorded is not None and recorded.alive:
        raise CliError(f"a cluster is running from {directory}; stop it with shoal down --dir {directory}")
    if primaries is None:
        primaries = recorded.primaries if recorded else DEFAULT_PRIMARIES
    if replicas is None:
        replicas = recorded.replicas if recorded else _default_replicas(has_spare)
    count = primaries * (replicas + 1)
    if count > BUS_PORT_OFFSET:  # client ports would run into the bus ports
        raise CliError(f"there are no ports for {count} nodes; ask for fewer --primaries or --replicas")
    wanted = LocalCluster(
        host=host or (recorded.host if recorded else LOCAL_HOST),
        ports=tuple(range(port, port + count)),
        primaries=primaries,
        replicas=replicas,
        tls=tls,
    )
    if recorded is None:
        require_unused(directory, wanted.ports)
        if tls and (directory / FOLDER).exists():  # `shoal down --delete` would take it for its own
            raise CliError(f"{directory / FOLDER} already exists; move it away, or choose another --dir")
        return wanted
    if not recorded.same_shape(wanted):
        raise CliError(
            f"{directory} holds {recorded.primaries} primaries with {recorded.replicas} replicas each "
            f"at {recorded.addresses[0]}; start it with these, or choose another --dir"
        )
    if tls and not recorded.tls:
        raise CliError(f"{directory} holds a cluster without TLS; choose another --dir or --port")
    require_own(directory, recorded)
    return recorded


def find_server(given: str | None) -> list[str]:
    """The command that runs a server: as given, from SHOAL_SERVER, or the one installed with this tool."""
    named = given or os.environ.get("SHOAL_SERVER")
    if named:
        # Resolved here because each node runs in a directory of its own.
        found = shutil.which(named)
        if found is None:
            raise CliError(f"there is no program {named}; correct --server or SHOAL_SERVER")
        return [str(Path(found).absolute())]
    return own_server()


async def run_up(
    cluster: LocalCluster,
    directory: Path,
    command: ServerCommand,
    credentials: Credentials,
    printer: Printer,
    *,
    detach: bool,
) -> int:
    """Start the nodes, form the cluster if it is new, and supervise it unless `detach` is set."""
    members = read_membership(directory, cluster)
    require_free_ports([Address(cluster.host, port) for port in members.ports])
    started = trio.current_time()
    cluster = replace(cluster, program=tuple(command.program), run_id=os.urandom(8).hex(), processes=())
    # The record says how the files were written. So it gets new directives only once they are in effect.
    directives = tuple(command.directives)
    if not cluster.formed:
        cluster = replace(cluster, directives=directives)
    if directives:
        printer.line(f"directives {shlex.join(without_secrets(directives))}")
    nodes = LocalNodes(cluster, directory, command)
    leave_running = False
    # Catch signals before the first node starts, so that no node is left running.
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
        try:
            save_state(directory, cluster)
            cluster = cluster.with_processes(nodes.start(members.ports))
            save_state(directory, cluster)
            ready = await first_of(
                lambda: _bring_up(cluster, members, credentials, nodes, printer),
                nodes.fail_on_first_exit,
                lambda: _wait_for_signal(signals),
            )
            if ready is None:
                raise CliError("stopped before the cluster was ready")
            cluster = replace(cluster, formed=True, owns_folders=True, directives=directives)
            save_state(directory, cluster)
            nodes.remember_node_timeout()
            # Set this before printing, so that a closed pipe does not stop the cluster.
            leave_running = detach
            seconds = trio.current_time() - started
            secured = credentials.password is not None
            _announce(cluster, directory, ready, seconds, printer, secured=secured)
            return int(bool(printer.errors)) if detach else await _supervise(nodes, signals, printer)
        finally:
            if not leave_running:
                await nodes.stop()


async def _wait_for_signal(signals: AsyncIterator[int]) -> None:
    async for _ in signals:
        return


async def _bring_up(
    cluster: LocalCluster, members: Membership, credentials: Credentials, nodes: LocalNodes, printer: Printer
) -> list[LiveNode]:
    """Return the nodes in port order. If a connection is lost because a node exited, report the exit."""
    try:
        is_whole = await _check_outsiders(members, credentials, printer)
        links = await _make_ready(cluster, members, credentials, is_whole=is_whole)
        for port, wanted in nodes.switches.items():
            printer.step(
                f"Turning the AOF of node {port} {'on' if wanted.uses_aof else 'off'}, with its data"
            )
            await switch(links[Address(cluster.host, port)], wanted)
        return await for_each(list(links.values()), read_node)
    except ConnectionLostError:
        with trio.move_on_after(_EXIT_WAIT_SECONDS):
            await nodes.fail_on_first_exit()
        raise


async def _check_outsiders(members: Membership, credentials: Credentials, printer: Printer) -> bool:
    """Name the absent members that this tool cannot start. Returns False if one of them owns slots."""
    is_whole = True
    for address, line in members.outsiders.items():
        with suppress(CliError):
            async with connected(address, credentials) as link:
                if (await read_node(link)).id == line.id:
                    continue
        absent = f"Node {address} does not answer, and shoal up did not make it"
        if line.ranges:
            printer.error(f"{absent}. It owns slots, so the cluster is not ready until you start it.")
            is_whole = False
        else:
            printer.warning(f"{absent}. Start it, or remove it with: shoal del-node {line.id}")
    return is_whole


async def _make_ready(
    cluster: LocalCluster, members: Membership, credentials: Credentials, *, is_whole: bool
) -> Links:
    """Connect to the starting nodes and wait until all are ready, or else until they have loaded."""
    links: Links = {}
    addresses = [Address(cluster.host, port) for port in members.ports]
    with trio.move_on_after(START_TIMEOUT):
        opened = await for_each(addresses, lambda address: _connect_with_retry(address, credentials))
        links = dict(zip(addresses, opened, strict=True))
        await wait_until_loaded(links)
        if not cluster.formed:
            await _form(links, cluster)
        if is_whole:
            await wait_until_ready(links)
        return links
    raise CliError(
        f"the cluster was not ready within {START_TIMEOUT:g} seconds; look into the nodes' logs",
        await why_not_ready(addresses, credentials) if links else ["not all nodes accept connections"],
    )


async def _connect_with_retry(address: Address, credentials: Credentials) -> Client:
    while True:
        try:
            return await connect(address, credentials)
        except ConnectionLostError:
            await trio.sleep(POLL_SECONDS)


async def _form(links: Links, cluster: LocalCluster) -> None:
    """Form the cluster. First reset the nodes of an interrupted attempt, which have no keys yet."""
    nodes = await for_each(list(links.values()), read_node)
    for node in nodes:
        if node.keys:
            raise CliError(f"node {node.address} has keys of another cluster; choose another --dir or --port")
    for node in nodes:
        if len(node.view) > 1 or node.line.ranges or node.line.config_epoch:
            await links[node.address].call("CLUSTER", "RESET", "HARD")
    await require_empty(list(links.values()))
    await form_cluster(links, plan_cluster(cluster.addresses, cluster.replicas))


async def _supervise(nodes: LocalNodes, signals: AsyncIterator[int], printer: Printer) -> int:
    """Wait for a signal or for all nodes to exit. A single exit is only reported; the cluster fails over."""

    def report(port: int, status: int) -> None:
        printer.line(f"Node {port} ended with status {status}.")

    async def all_exited() -> int:
        await nodes.until_all_exited(report)
        printer.line("All nodes have ended.")
        return 1 if any(nodes.exited().values()) else 0

    async def signaled() -> int:
        await _wait_for_signal(signals)
        printer.line("Stopping all nodes...")
        return 0

    return await first_of(all_exited, signaled)


def _announce(
    cluster: LocalCluster,
    directory: Path,
    nodes: Sequence[LiveNode],
    seconds: float,
    printer: Printer,
    *,
    secured: bool,
) -> None:
    """Print the nodes, and commands for connecting that are ready to paste."""
    pids = {port: process.pid for port, process in zip(cluster.ports, cluster.processes, strict=True)}
    seeds = [str(node.address) for node in nodes]
    rows = [
        [str(node.address), node.role, slots_or_primary(node, nodes),
         str(pids[node.address.port])]
        for node in nodes
    ]  # fmt: skip
    view = Topology(nodes[0].address, tuple(nodes))
    first = (view.single_shard or nodes[0]).address
    cli_options, py_options = (" --askpass", ', password="..."') if secured else ("", "")
    files = client_files(directory) if cluster.tls else {}
    if files:
        cli_options += " --tls" + "".join(
            f" --{option} {shlex.quote(path)}" for option, path in files.items()
        )
        py_options += _REDIS_PY_TLS.format(**files)
    if not printer.errors:
        printer.ok(f"A cluster of {len(nodes)} nodes is ready after {seconds:.1f} s.")
    printer.table(["node", "role", "slots", "pid"], rows)
    for text in failover_warnings(view):
        printer.warning(text)
    printer.line()
    printer.line(f"seeds      {','.join(seeds)}")
    printer.line(f"data       {directory}")
    printer.line(f"redis-cli  redis-cli -c -h {first.host} -p {first.port}{cli_options}")
    settings = {
        "redis-py": [
            "from redis.cluster import RedisCluster",
            f'client = RedisCluster(host="{first.host}", port={first.port}{py_options})',
        ]
    }
    if primary := view.single_shard:
        addresses = [node.address for node in nodes]
        settings = sentinel_settings(addresses, primary.sentinel_name, has_password=secured, tls_files=files)
    print_settings(settings, printer)
    printer.line(f"shoal cli  shoal cli -c -h {first.host} -p {first.port}{cli_options}")
    printer.line(f"stop       Ctrl-C, or shoal down --dir {shlex.quote(str(directory))}")
    printer.document(
        {
            "seconds": round(seconds, 3),
            "directory": str(directory),
            "seeds": list(seeds),
            "directives": list(without_secrets(cluster.directives)),
            **({"sentinel_name": primary.sentinel_name} if primary else {}),
            **({"tls": {**files}} if files else {}),
            "nodes": [describe_local(node, pids[node.address.port]) for node in nodes],
        }
    )
