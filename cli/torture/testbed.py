"""A throwaway cluster of child processes, connected through proxies that inject network faults."""

from __future__ import annotations

import secrets
import shutil
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from math import ceil
from pathlib import Path

import trio

from shoal.cli.errors import CliError, ConnectionLostError, ReplyError
from shoal.cli.local.settings import initial_settings, write_settings
from shoal.cli.local.state import CONFIG_FILE, LOG_FILE, SETTINGS_FILE, log_tail
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.client import Credentials, connected, open_links
from shoal.cli.supervisor import signals
from shoal.cli.supervisor.ports import reserve_port
from shoal.cli.supervisor.processes import Child, Launch, spawn
from shoal.cli.tasks import POLL_SECONDS, for_each, until
from shoal.cli.topology.creation import form_cluster
from shoal.cli.topology.slot_plans import plan_cluster
from shoal.cli.torture.plan import Settings
from shoal.cli.torture.proxies import Network

NO_LOGIN = Credentials()
_START_TIMEOUT = 60.0
_STOP_TIMEOUT = 60.0
_BAN_TIMEOUTS = 5
"""A node that was replaced during a fault may return after this many node timeouts, instead of a minute."""


class Node:
    """One node of the testbed, across restarts.

    The tool connects to `address`, the workload to `workload_address`, and other nodes to `announced`.
    """

    def __init__(self, number: int, directory: Path, cleanup: ExitStack, *, is_plain: bool) -> None:
        self.name = f"node{number}"
        self.node_dir = directory / self.name
        self.source_ip = f"127.0.0.{number + 1}"
        port, bus_port, proxy_port, bus_proxy_port = (reserve_port(cleanup) for _ in range(4))
        self.address = Address(LOCAL_HOST, port)
        self.announced = Address(LOCAL_HOST, proxy_port)
        self.proxies = {proxy_port: port, bus_proxy_port: bus_port}
        self.seed = f"{self.announced}@{bus_proxy_port}"
        self.process: Child | None = None
        self.fixed_directives = {
            "--bind": LOCAL_HOST,
            "--bind-source-addr": self.source_ip,
            "--port": str(port),
            "--cluster-port": str(bus_port),
            "--cluster-announce-ip": LOCAL_HOST,
            "--cluster-announce-port": str(proxy_port),
            "--cluster-announce-bus-port": str(bus_proxy_port),
            "--cluster-enabled": "yes",
            "--cluster-config-file": CONFIG_FILE,
            "--dir": str(self.node_dir),
            "--logfile": str(self.node_dir / LOG_FILE),
            "--daemonize": "no",
        }
        self.workload_address = self.address
        if is_plain:
            self.workload_address = Address(LOCAL_HOST, reserve_port(cleanup))
            self.fixed_directives["--cluster-plain-port"] = str(self.workload_address.port)

    def set_paused(self, is_paused: bool) -> None:
        if self.process is not None:
            signals.set_group_paused(self.process, is_paused)

    def kill(self) -> None:
        if self.process is not None:
            signals.kill_group(self.process)

    def require_running(self) -> None:
        if self.process is not None and (status := self.process.poll()) is not None:
            raise CliError(f"{self.name} exited unexpectedly with status {status}", log_tail(self.node_dir))

    def delete_data(self) -> None:
        """Delete the AOF and the snapshot of a node that is down. It keeps its identity."""
        for path in self.node_dir.iterdir():
            if path.is_dir():
                shutil.rmtree(path)
            elif path.name not in (CONFIG_FILE, LOG_FILE, SETTINGS_FILE):
                path.unlink()

    def wipe(self) -> None:
        """Delete the node's data and identity, as the loss of a volume does."""
        self.delete_data()
        (self.node_dir / CONFIG_FILE).unlink()

    def end(self) -> None:
        if self.process is not None:
            self.kill()
            self.process.wait()


class Testbed:
    """The nodes and their network."""

    def __init__(self, settings: Settings, directory: Path, nodes: Sequence[Node], network: Network) -> None:
        self.settings = settings
        self.directory = directory
        members = len(nodes) - settings.spares
        self.nodes = list(nodes[:members])
        self.spares = list(nodes[members:])
        """Nodes without a process or data, which a planned operation may add to `nodes`."""
        self.network = network
        self.by_port = {address.port: node for node in nodes for address in (node.address, node.announced)}
        self.layout = settings.layouts[0]
        """What a self-managing cluster was last told to be."""

    async def form(self) -> None:
        """Start all nodes and join them into a cluster, unless they do that themselves."""
        await self.start(self.nodes)
        if self.settings.self_managing:
            return
        addresses = [node.address for node in self.nodes]
        async with open_links(addresses, NO_LOGIN) as links:
            await form_cluster(
                links, plan_cluster(addresses[: self.settings.data_nodes], self.settings.replicas)
            )

    async def start(self, nodes: Sequence[Node]) -> None:
        """Start the processes, and wait until they accept connections. Raises CliError."""
        launches = []
        for node in nodes:
            fixed = [word for pair in node.fixed_directives.items() for word in pair]
            arguments = [str(node.node_dir / SETTINGS_FILE), *self.settings.directives, *fixed]
            launches.append(Launch(arguments, node.node_dir))
        for node, process in zip(nodes, spawn(self.settings.program, launches), strict=True):
            node.process = process
        await for_each(nodes, self._open_proxies)

    async def _open_proxies(self, node: Node) -> None:
        """Wait until a started node answers, and then let other nodes reach it."""
        with trio.move_on_after(_START_TIMEOUT) as deadline:
            while not await _answers_ping(node):
                node.require_running()
                await trio.sleep(POLL_SECONDS)
        if deadline.cancelled_caught:
            raise CliError(
                f"{node.name} did not start in {_START_TIMEOUT:g} seconds", log_tail(node.node_dir)
            )
        for port, node_port in node.proxies.items():
            self.network.open_proxy(port, node_port, node.source_ip)

    async def kill(self, node: Node) -> None:
        node.require_running()
        node.kill()
        for port in node.proxies:
            self.network.close_proxy(port)
        await until(lambda: node.process is None or node.process.poll() is not None)
        node.process = None

    async def shut_down(self, node: Node) -> bool:
        """Stop a node cleanly. Returns False if it refuses. Raises CliError if it hangs or fails."""
        node.require_running()
        process = node.process
        assert process is not None
        with trio.move_on_after(_STOP_TIMEOUT):
            try:
                async with connected(node.address, NO_LOGIN) as link:
                    await link.call("SHUTDOWN", timeout=_STOP_TIMEOUT)
            except ReplyError:
                return False
            except ConnectionLostError:
                await until(lambda: process.poll() is not None)
        if (status := process.poll()) is None:
            raise CliError(f"{node.name} did not stop in {_STOP_TIMEOUT:g} seconds", log_tail(node.node_dir))
        if status:
            raise CliError(f"{node.name} stopped with status {status}", log_tail(node.node_dir))
        for port in node.proxies:
            self.network.close_proxy(port)
        node.process = None
        return True


@asynccontextmanager
async def open_testbed(settings: Settings, directory: Path) -> AsyncIterator[Testbed]:
    """Reserve the nodes' ports and write their files. The end of the block kills their processes."""
    with ExitStack() as cleanup:
        count = settings.data_nodes + settings.witnesses + settings.spares
        nodes = [Node(number, directory, cleanup, is_plain=settings.plain) for number in range(1, count + 1)]
        for witness in nodes[settings.data_nodes :][: settings.witnesses]:
            witness.fixed_directives["--cluster-witness"] = "yes"
        common = _self_managing_directives(settings, nodes) if settings.self_managing else {}
        for node in nodes:
            node.fixed_directives |= common
            _prepare(node, settings)
            cleanup.callback(node.end)
        async with trio.open_nursery() as nursery:
            yield Testbed(settings, directory, nodes, Network(nursery))
            nursery.cancel_scope.cancel()


def _self_managing_directives(settings: Settings, nodes: Sequence[Node]) -> dict[str, str]:
    return {
        "--cluster-seeds": " ".join(node.seed for node in nodes),
        "--cluster-layout": str(settings.layouts[0]),
        "--cluster-secret": secrets.token_hex(24),
    }


def _prepare(node: Node, settings: Settings) -> None:
    """Check the user's directives and the loopback address, and write the node's configuration."""
    for word in settings.directives:
        if word.lower() == "--cluster-node-timeout":
            raise CliError(f"use the option --node-timeout instead of the directive {word}")
        if word.lower() in (*node.fixed_directives, "--requirepass", "--tls-port"):
            raise CliError(f"shoal torture does not work with the directive {word}; leave it out")
    with socket.socket() as probe:
        try:
            probe.bind((node.source_ip, 0))
        except OSError as problem:
            raise CliError(
                f"each node needs its own loopback address, but {node.source_ip} is not available; "
                f"on macOS, add it with: sudo ifconfig lo0 alias {node.source_ip}"
            ) from problem
    directives = initial_settings(NO_LOGIN, node_timeout_ms=settings.node_timeout_ms, with_password=False)
    directives["appendonly"] = "yes"
    if settings.is_planned:
        del directives["repl-diskless-sync-delay"]  # the default leaves a full sync pending for seconds
    if settings.is_single_shard:
        directives |= {"cluster-single-shard": "yes", "cluster-replicas-vote": "yes"}
    if settings.self_managing:
        directives["cluster-shared-state"] = "yes"
        directives["cluster-blacklist-ttl"] = str(ceil(_BAN_TIMEOUTS * settings.node_timeout_ms / 1000))
    if settings.plain:
        directives["cluster-require-full-coverage"] = "no"
    if settings.durable:
        directives["cluster-durable-replicas"] = "1"
    if settings.linearizable_reads:
        directives["cluster-durable-linearizable-reads"] = "yes"
    if settings.maxmemory:
        directives |= {"maxmemory": str(settings.maxmemory), "maxmemory-policy": "volatile-lru"}
    node.node_dir.mkdir()
    write_settings(node.node_dir / SETTINGS_FILE, directives)


async def _answers_ping(node: Node) -> bool:
    """Whether the node answers the PING that `connected` sends."""
    try:
        async with connected(node.address, NO_LOGIN):
            return True
    except ConnectionLostError:
        return False
