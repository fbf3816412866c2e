"""The process of one embedded node, with its control channel and one client connection."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from threading import RLock
from typing import ClassVar
from weakref import WeakSet

from shoal.cli.embedded.clock import Clock, real_seconds, serve_time
from shoal.cli.embedded.errors import Error, public_errors
from shoal.cli.embedded.rules import Rule
from shoal.cli.embedded.tls import GroupTls
from shoal.cli.errors import CliError, ConnectionLostError
from shoal.cli.local.state import SETTINGS_FILE, is_saving, log_tail
from shoal.cli.network.addresses import LOCAL_HOST, Address
from shoal.cli.network.blocking import BlockingClient, Command, Frame
from shoal.cli.supervisor.control_channel import ControlChannel
from shoal.cli.supervisor.processes import Child, Launch, own_server, spawn
from shoal.cli.topology.info_fields import parse_info
from shoal.support.own_connections import declare_own
from shoal.support.releases import TOOL_NAME

REPLY_TIMEOUT = 30.0
_END_OF_TURN_TIMEOUT = 2.0
_POLL_SECONDS = 0.005
_BATCH = 500


class NodeProcess:
    """One node, across restarts. To simulate a fault or a clock, set its attribute and call `apply`."""

    instances: ClassVar[WeakSet[NodeProcess]] = WeakSet()
    common_rules: ClassVar[list[Rule]] = []

    def __init__(
        self, node_dir: Path, address: Address | str, password: str | None, directives: Mapping[str, str]
    ) -> None:
        self.node_dir = node_dir
        self.address = address
        self.password = password
        self.id = ""
        self.plain_port = 0
        self.tls: GroupTls | None = None
        """The certificates, if all of the node's ports use TLS."""
        self.variables: Mapping[str, str] = {}
        """Extra environment variables, which are the same for all nodes of a group."""
        self.clock = Clock()
        self.setup: list[Command] | None = None
        """The commands that restore the scripts, functions, users and settings lost in a crash."""
        self.is_manipulated = False
        """Whether the current test has applied a fault or a clock change to this node."""
        self.is_address_known = False
        """Whether the public API has given out the address, so that the node may have clients."""
        self.is_paused = False
        self.unreachable: set[NodeProcess] = set()
        self.before_launch: Callable[[], None] = lambda: None
        self._directives = directives
        self._child: Child | None = None
        self._channel: ControlChannel | None = None
        self._serves_time = False
        self._requests: dict[str, object] = {}
        """One-off requests, which are sent with the next simulated state."""
        self._client: BlockingClient | None = None
        self._lock = RLock()
        self.rules: list[Rule] = []
        self.are_rules_reset = False
        self.instances.add(self)

    def __str__(self) -> str:
        return str(self.address)

    @property
    def port(self) -> int:
        return self.address.port if isinstance(self.address, Address) else 0

    @property
    def pid(self) -> int | None:
        return self._child.pid if self._child is not None and self._child.poll() is None else None

    @property
    def is_running(self) -> bool:
        return self.pid is not None

    @property
    def is_responsive(self) -> bool:
        return self.is_running and not self.is_paused

    def require_running(self) -> None:
        if not self.is_running:
            raise Error(f"{self} is not running")

    # --- starting and stopping ---------------------------------------------------------------------

    @staticmethod
    def launch_all(processes: Sequence[NodeProcess]) -> None:
        """Start the processes. Call `wait_ready` on each afterwards."""
        with public_errors(), ExitStack() as node_ends:
            launches = [process._prepare(node_ends) for process in processes]
            children = spawn(own_server(), launches, {"SHOAL_EMBEDDED": "1", **processes[0].variables})
        for process, child in zip(processes, children, strict=True):
            process._child = child

    def _prepare(self, node_ends: ExitStack) -> Launch:
        """Write the configuration file, and open a control channel with the simulated state."""
        settings = self.node_dir / SETTINGS_FILE
        if not settings.exists():  # a restart keeps what CONFIG REWRITE saved
            self.node_dir.mkdir(exist_ok=True)
            settings.write_text("".join(f"{name} {value}\n" for name, value in self._directives.items()))
        self.before_launch()
        self._channel = ControlChannel(self.clock._asdict())
        node_end = node_ends.enter_context(self._channel.node_end)
        self._serves_time = False
        self._send_state()
        return Launch([str(settings)], self.node_dir, node_end.fileno())

    def wait_ready(self) -> None:
        """Wait until the node serves. There is no timeout, because it may have a large dataset to load."""
        try:
            self._wait_applied(None)
        except OSError:
            self.kill()
            raise Error("\n".join([f"{self} did not start:", *log_tail(self.node_dir)])) from None

    def restart(self) -> None:
        self.crash()
        self.launch_all([self])
        self.wait_ready()

    def crash(self) -> None:
        """Kill the node between two turns, when it has sent all acknowledged writes to its replicas."""
        self.prepare_for_crash()
        self.kill()

    def prepare_for_crash(self) -> None:
        """Let the node finish its event loop iteration, and save its `setup` if none is saved yet."""
        path = self.node_dir / "setup.json"
        with suppress(Error, FileNotFoundError):
            self.request(_END_OF_TURN_TIMEOUT, save_setup=str(path) if self.setup is None else "")
            self.setup = [list(map(bytes.fromhex, command)) for command in json.loads(path.read_text())]
            path.unlink()

    def unpause_clients(self) -> None:
        """End a test's CLIENT PAUSE, which would block a reset. A paused node has left a marker file."""
        if os.path.exists(note := f"{self.node_dir}/clients-paused"):
            os.unlink(note)
            self.request(unpause=True)

    def kill(self) -> None:
        if self._child is not None:
            self._child.kill()
            self._child.wait()
        with self._lock:
            for connection in (self._channel, self._client):
                if connection is not None:
                    connection.close()
        self.is_paused = False

    def shut_down(self, directory: Path) -> None:
        """Let a running node save its data in `directory` and exit. Raises Error if it cannot."""
        if self._child is None or not self.is_running:
            return
        self.set_paused(False)
        self._child.terminate()
        checked = real_seconds()
        while self.is_running:
            time.sleep(_POLL_SECONDS)
            if real_seconds() - checked > REPLY_TIMEOUT:
                checked = real_seconds()
                if not is_saving(directory, REPLY_TIMEOUT):
                    raise Error("\n".join([f"{self} did not save its data:", *log_tail(self.node_dir)]))

    # --- the control channel -----------------------------------------------------------------------

    def set_paused(self, is_paused: bool) -> None:
        self.require_running()
        self.is_paused = is_paused
        self.apply()

    def request(self, timeout: float = REPLY_TIMEOUT, **requests: object) -> None:
        """Have a running node save its setup or end a pause (see `node/runtime/embedded_resets.py`)."""
        with self._lock:
            self._requests = requests
            try:
                self.apply(timeout)
            finally:
                self._requests = {}

    def apply(self, timeout: float = REPLY_TIMEOUT) -> None:
        """Send the simulated clock and faults, and wait for the node. One that is down gets them later."""
        self.is_manipulated = True
        if not self.is_running:
            return
        try:
            with self._lock:
                self._send_state()
                self._wait_applied(timeout)
        except OSError as problem:
            raise Error(f"{self} does not respond: {problem}") from problem

    @staticmethod
    def apply_to_all_instances() -> None:
        """Apply changed `common_rules` on all nodes in parallel, skipping any that exits or hangs."""
        running = [process for process in list(NodeProcess.instances) if process.is_running]
        for process in running:
            with process._lock, suppress(OSError):
                process._send_state()
        for process in running:
            with process._lock, suppress(OSError):
                process._wait_applied(REPLY_TIMEOUT)

    def _send_state(self) -> None:
        """Send the whole simulated state, without waiting: the clock, partitions, pause and rules."""
        assert self._channel is not None
        if self.clock.follows and not self._serves_time:
            self._serves_time = True
            serve_time(self._channel.clock_socket.fileno())
        unreachable = {other.id: other.port for other in self.unreachable}
        state = {"clock": self.clock._asdict(), "unreachable": unreachable, "paused": self.is_paused}
        common = self.common_rules if self in self.instances else []
        rules = [rule.message for rule in (*self.rules, *common)]
        state |= {"rules": rules, "is_reset": self.are_rules_reset, "group": str(self.node_dir.parent)}
        self._channel.send(state | self._requests)

    def _wait_applied(self, timeout: float | None) -> None:
        assert self._channel is not None
        self._channel.wait_acknowledged(timeout)

    # --- commands ----------------------------------------------------------------------------------

    def call(self, *command: bytes | str | int) -> Frame:
        """Run a command that is safe to repeat. Raises Error."""
        self.require_running()
        if self.is_paused:
            raise Error(f"{self} is paused")
        with self._lock, public_errors():
            if self._client is not None and not self._client.is_closed:
                with suppress(ConnectionLostError):  # for example after CLIENT KILL
                    return self._client.call(*command)
            self._client = self.connect(REPLY_TIMEOUT)
            return self._client.call(*command)

    @staticmethod
    def call_all(processes: Sequence[NodeProcess], *command: str) -> None:
        """Like `call` on each node, but the nodes work in parallel if their connections are open."""
        with ExitStack() as locks, ExitStack() as on_failure, suppress(CliError):
            for process in processes:
                locks.enter_context(process._lock)
            clients = [process._client for process in processes if process._client is not None]
            for client in clients:
                on_failure.callback(client.close)  # its reply may still be on the way
                client.send(command)
            for client in clients:
                client.receive().checked()
            if len(clients) == len(processes):
                on_failure.pop_all()
                return
        for process in processes:
            process.call(*command)

    def call_pipelined(self, commands: Sequence[Command]) -> list[Frame]:
        """Run a pipeline on the connection of `call`, which stays logged in if a test disables its user.

        All commands run, even after one has failed. Raises Error.
        """
        self.call("PING")  # reconnects if necessary
        replies: list[Frame] = []
        with self._lock, public_errors(), ExitStack() as on_failure:
            client = self._client
            assert client is not None
            on_failure.callback(client.close)  # its replies may still be on the way
            for start in range(0, len(commands), _BATCH):
                batch = commands[start : start + _BATCH]
                client.send(*batch)
                replies += (client.receive() for _ in batch)
            on_failure.pop_all()
            return [reply.checked() for reply in replies]

    def call_many(self, commands: Sequence[Command], *, plain: bool = False) -> list[Frame]:
        """Run a pipeline on a connection of its own. Raises Error."""
        replies: list[Frame] = []
        with public_errors(), closing(self.connect(REPLY_TIMEOUT, plain=plain)) as client:
            for start in range(0, len(commands), _BATCH):
                batch = commands[start : start + _BATCH]
                client.send(*batch)
                replies += (client.receive().checked() for _ in batch)
        return replies

    def connect(self, timeout: float | None, *, plain: bool = False) -> BlockingClient:
        """Open a new connection and log in. Raises CliError."""
        address = Address(LOCAL_HOST, self.plain_port) if plain else self.address
        if self.tls is None:
            client = BlockingClient(address, timeout=timeout)
        else:  # a busy node delays the handshake as it does a reply
            client = BlockingClient(address, timeout=timeout, connect_timeout=timeout, tls=self.tls.options)
        declare_own(self.node_dir.parent, client.raw_socket())
        if self.password:
            client.send(("AUTH", self.password))
            client.receive()  # if the password was changed, the next command reports it
        if self._directives.keys() & {"emulate", "include"}:
            client.send(("HELLO", 2, "SETNAME", TOOL_NAME))
            client.receive()
        return client

    def info(self, *command: str) -> dict[str, str]:
        """The fields of INFO or CLUSTER INFO."""
        return parse_info(self.call(*command).text)
