"""Runs a real `shoal` command against simulated nodes, on their clock."""

from __future__ import annotations

import errno
import io
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from weakref import WeakKeyDictionary

import trio
import trio.testing

from shoal.cli.arguments import build_parser
from shoal.cli.console.output import Printer
from shoal.cli.local import journal
from shoal.cli.network.addresses import is_ip
from shoal.cli.network.client import Credentials
from shoal.cli.observe import observer, reader
from shoal.cli.topology.names import resolve_node_options
from tests.sim.nodes.cluster import Cluster
from tests.sim.nodes.network import Address, Socket
from tests.sim.nodes.node import Node
from tests.support.data_warnings import check_status

_parser = cache(build_parser)
_journals: WeakKeyDictionary[Cluster, dict[str, bytes]] = WeakKeyDictionary()


class ToolKilled(BaseException):
    """The tool has ended as by SIGKILL."""


class _Connections:
    """The tool's sockets. Once it is killed, they are closed, so no clean-up reaches a node."""

    def __init__(self, cluster: Cluster, kill_after: Callable[[bytes], bool]) -> None:
        self._network = cluster.network
        self._kill_after = kill_after
        self._sockets: list[Socket] = []
        self._is_killed = False

    def open(self, address: Address) -> Socket:
        if self._is_killed:
            raise ToolKilled
        self._sockets.append(self._network.connect("127.0.0.1", address))
        return self._sockets[-1]

    def send(self, socket: Socket, data: bytes) -> None:
        socket.send(data)
        if self._is_killed or self._kill_after(data):
            self._is_killed = True
            for each in self._sockets:
                each.close()
            raise ToolKilled


class _Clock(trio.abc.Clock):
    """Whenever all of the tool's tasks wait, the cluster runs until one is due or has input."""

    def __init__(self, cluster: Cluster) -> None:
        self._scheduler = cluster.scheduler
        self.scope = trio.CancelScope()
        self.has_input = False
        self.failure: Exception | None = None
        """An exception from the cluster. trio would take it for an error of its own."""

    def start_clock(self) -> None:
        pass

    def current_time(self) -> float:
        return self._scheduler.now / 1000

    def deadline_to_sleep_time(self, deadline: float) -> float:
        end_ms = self._scheduler.now + 1 + int(1000 * min(max(deadline - self.current_time(), 0), 1))
        self.has_input = False
        try:
            self._scheduler.run_until(end_ms, stop=lambda: self.has_input)
        except Exception as error:
            self.failure = self.failure or error
            self.scope.cancel()
        return 0


class _Stream:
    """Stands in for a `trio.SocketStream`."""

    def __init__(self, connections: _Connections, clock: _Clock, dialed: Address, reached: Address) -> None:
        self._connections = connections
        self._socket, self._input = connections.open(reached), []
        self._socket.on_data = self._socket.on_close = self._received
        self._clock, self._readers = clock, trio.lowlevel.ParkingLot()
        self.socket = SimpleNamespace(getpeername=lambda: dialed if is_ip(dialed[0]) else reached)

    def _received(self, data: bytes = b"") -> None:
        self._input.append(data)
        if self._readers:
            self._clock.has_input = True
            self._readers.unpark_all()

    async def send_all(self, data: bytes) -> None:
        self._connections.send(self._socket, data)

    async def receive_some(self, size: int) -> bytes:
        if self._socket.is_open and not self._input:
            await self._readers.park()
        if self._socket.is_refused:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "Connection refused")
        return self._input.pop(0) if self._input else b""

    async def aclose(self) -> None:
        self._socket.close()
        self._received()


@contextmanager
def _own_journals(cluster: Cluster) -> Iterator[None]:
    """Give the tool only the journals of its earlier runs on this cluster. Equal seeds draw equal IDs."""
    with TemporaryDirectory() as folder, patch.object(journal, "_folder", lambda: Path(folder)):
        for name, data in _journals.get(cluster, {}).items():
            Path(folder, name).write_bytes(data)
        try:
            yield
        finally:
            _journals[cluster] = {path.name: path.read_bytes() for path in Path(folder).iterdir()}


def run_tool(
    cluster: Cluster,
    command: str,
    *arguments: object,
    first: Node | None = None,
    published: Mapping[Address, Address] | None = None,
    kill_after: Callable[[bytes], bool] = lambda sent: False,
) -> tuple[int, dict[str, Any]]:
    """Run `shoal COMMAND FIRST ARGUMENTS --json`. Returns the exit status and the document.

    With `published`, the tool reaches only these addresses, each of which is forwarded to a node's own.
    It then starts at the first of them.

    `kill_after` sees all that the tool sends. If it returns True, those bytes are the last, and ToolKilled
    is raised, possibly in a group.
    """

    async def connect(host: str, port: int) -> _Stream:
        dialed = host, port
        if published is None:
            return _Stream(connections, clock, dialed, dialed)
        if dialed not in published:
            await trio.sleep_forever()
        return _Stream(connections, clock, dialed, published[dialed])

    async def main() -> int | None:
        with clock.scope:
            if "seed" in options:
                await resolve_node_options(options, credentials)
            printer = Printer(as_json=True, out=out)
            return await options.declaration.bind(options, credentials, printer)() or printer.exit_status
        return None

    clock = _Clock(cluster)
    connections = _Connections(cluster, kill_after)
    wall_clock = SimpleNamespace(time=clock.current_time)
    credentials = Credentials(password=cluster.network.password or None)
    host, port = next(iter(published)) if published else (first or cluster.alive[0]).address
    options, out = _parser().parse([*command.split(), f"{host}:{port}", *map(str, arguments)]), io.StringIO()
    if command != "create":
        (options.seed,) = options.seeds
    trio._core._run._r.seed(cluster.rng.random())  # trio shuffles its tasks; this is its hook for Hypothesis
    with (
        _own_journals(cluster),
        patch.object(trio, "open_tcp_stream", connect),
        patch.object(reader, "time", wall_clock),
        patch.object(observer, "time", wall_clock),
        patch.object(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
    ):
        status = trio.run(main, clock=clock)
    if clock.failure is not None:
        raise clock.failure
    check_status(command.split(), status, out.getvalue())
    return status, json.loads(out.getvalue())
