"""Fixtures that start real servers for the commands, and kill them after the test."""

from __future__ import annotations

import contextlib
import io
import json
import os
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import combinations
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.maint_notifications import MaintNotificationsConfig

from shoal.cli.arguments import build_parser
from shoal.cli.console.command_parser import SubcommandParser
from shoal.cli.main import main
from tests.processes.launcher import SHOAL, TOOL, Process, launch, run
from tests.processes.nodes import ask as ask_port
from tests.processes.nodes import check_dataset
from tests.support.data_warnings import check_status
from tests.support.patience import DEADLINE_SECONDS, attempts
from tests.support.peers import REDIS7_SERVER, needs
from tests.support.ports import HOST, free_ports

SHOAL_SERVER = Path(sys.executable).with_name("shoal-server")
SERVERS = [
    pytest.param(REDIS7_SERVER, id="redis7", marks=needs(REDIS7_SERVER)),
    pytest.param(SHOAL_SERVER, id="shoal"),
]


@dataclass(frozen=True)
class Outcome:
    """The exit status and output of one run of `shoal`."""

    status: int
    out: str
    err: str

    @property
    def lines(self) -> list[str]:
        return self.out.splitlines()

    @property
    def document(self) -> dict[str, Any]:
        found = json.loads(self.out)
        assert isinstance(found, dict)
        return found


def shoal(*arguments: object, input: str = "") -> Outcome:
    """Run `shoal` in this process, which is faster than starting another."""
    out, err = io.StringIO(), io.StringIO()
    with (
        pytest.MonkeyPatch.context() as patch,
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
    ):
        patch.setattr(sys, "stdin", io.StringIO(input))
        patch.setattr("shoal.cli.running.build_parser", lambda _: _parser(os.environ.get("REDISCLI_AUTH")))
        status = main(list(map(str, arguments)))
    check_status(list(map(str, arguments)), status, out.getvalue())
    return Outcome(status, out.getvalue(), err.getvalue())


@cache
def _parser(default_password: str | None) -> SubcommandParser:
    """Building it takes as long as most commands. It reads that password from the environment."""
    return build_parser()


def shoal_process(*arguments: object, input: str = "", env: dict[str, str] | None = None) -> Outcome:
    """Run `shoal` in a forked process."""
    done = run(shoal_command(*arguments), text=input, variables=env)
    return Outcome(done.returncode, done.stdout, done.stderr)


def shoal_command(*arguments: object) -> list[str]:
    return [*TOOL, *map(str, arguments)]


def eventually(condition: Callable[[], bool], what: str) -> None:
    """Poll until true; fail after a bounded time."""
    assert any(condition() for _ in attempts()), f"not within {DEADLINE_SECONDS} s: {what}"


@dataclass
class Nodes:
    """Server processes in cluster mode, unrelated until a command joins them."""

    program: Path
    root: Path
    stack: ExitStack
    processes: dict[int, Process] = field(default_factory=dict)

    def start(self, count: int, *directives: str) -> list[str]:
        """Start `count` new nodes, wait until they reply, and return their addresses."""
        return self._start(count, lambda port: self.root / str(port), directives)

    def start_from_files(self, count: int) -> list[str]:
        """Like `start`, but each node has a configuration file, `node.conf`, for CONFIG REWRITE."""
        return self._start(count, lambda port: self.root / str(port), (), with_files=True)

    def move(self) -> list[str]:
        """Kill every node and restart it from its directory on another port."""
        homes = [self.root / str(port) for port in self.processes]
        for port in self.processes:
            self.kill(port)
        remaining = iter(homes)
        return self._start(len(homes), lambda _: next(remaining), ())

    def wipe(self, address: str, *directives: str) -> None:
        """Kill a node, and start one with an empty directory at its address."""
        port = port_of(address)
        self.kill(port)
        self._start_one(port, self.root / f"{port}-empty", directives, with_file=False)
        eventually(partial(self._answers, port), f"node {port} answers")

    def _start(
        self,
        count: int,
        home: Callable[[int], Path],
        directives: tuple[str, ...],
        *,
        with_files: bool = False,
    ) -> list[str]:
        ports = free_ports(count)
        for port in ports:
            self._start_one(port, home(port), directives, with_file=with_files)
        for port in ports:
            eventually(partial(self._answers, port), f"node {port} answers")
        return [f"{HOST}:{port}" for port in ports]

    def _start_one(self, port: int, home: Path, directives: tuple[str, ...], *, with_file: bool) -> None:
        home.mkdir(exist_ok=True)
        file = [str(home / "node.conf")] if with_file else []
        for path in file:
            Path(path).touch()
        program = SHOAL if self.program == SHOAL_SERVER else (str(self.program),)
        process = launch(
            [
                *program, *file, "--port", str(port), "--bind", HOST, "--dir", str(home),
                "--cluster-enabled", "yes", "--cluster-node-timeout", "5000", "--save", "",
                "--repl-diskless-sync-delay", "0", "--logfile", str(home / "log"),
                "--enable-debug-command", "local", *directives,
            ],
            home,
        )  # fmt: skip
        self.processes[port] = process
        self.stack.callback(self._end, port)

    def _answers(self, port: int) -> bool:
        status = self.processes[port].poll()
        assert status is None, f"node {port} ended with status {status}"
        return _answers(port)

    def _end(self, port: int) -> None:
        """`kill`, but fail if the dataset is corrupt."""
        try:
            if self.program == SHOAL_SERVER:
                check_dataset(port, self.processes[port].pid)
        finally:
            self.kill(port)

    def kill(self, port: int) -> None:
        self.processes[port].kill()
        self.processes[port].wait(DEADLINE_SECONDS)


def _answers(port: int) -> bool:
    try:
        with socket.create_connection((HOST, port), timeout=5) as probe:
            probe.sendall(b"PING\r\n")
            return probe.recv(100).startswith((b"+PONG", b"-NOAUTH"))
    except OSError:
        return False


@pytest.fixture(scope="module", params=SERVERS)
def server_program(request: pytest.FixtureRequest) -> Path:
    program: Path = request.param
    return program


@pytest.fixture
def nodes(server_program: Path, tmp_path: Path) -> Iterator[Nodes]:
    with ExitStack() as stack:
        yield Nodes(server_program, tmp_path, stack)


@pytest.fixture
def cluster(nodes: Nodes) -> list[str]:
    """Three primaries without replicas, as `shoal create` would make them, but without its many checks."""

    def is_formed(port: int) -> bool:
        return {"cluster_state:ok", "cluster_known_nodes:3"} <= set(ask_port(port, "CLUSTER", "INFO").split())

    addresses = nodes.start(3)
    ports = list(map(port_of, addresses))
    for number, slots in enumerate([(0, 5460), (5461, 10922), (10923, 16383)]):
        ask_port(ports[number], "CLUSTER", "ADDSLOTSRANGE", *slots)
        ask_port(ports[number], "CLUSTER", "SET-CONFIG-EPOCH", number + 1)
    for port, other in combinations(ports, 2):
        ask_port(port, "CLUSTER", "MEET", HOST, other)
    eventually(lambda: all(map(is_formed, ports)), "the cluster serves")
    return addresses


def port_of(address: str) -> int:
    return int(address.rpartition(":")[2])


def client(address: str, **options: Any) -> redis.Redis:
    host, _, port = address.rpartition(":")
    # The driver information and the request for notifications each take longer than the command itself.
    plain = {"driver_info": None, "maint_notifications_config": MaintNotificationsConfig(enabled=False)}
    return redis.Redis(host, int(port), decode_responses=True, socket_timeout=10, **plain, **options)


def ask(address: str, *command: object) -> Any:
    """Send one command to one node, without following redirections."""
    with client(address) as connection:
        return connection.execute_command(*command)


def node_id(address: str) -> str:
    return str(ask_port(port_of(address), "CLUSTER", "MYID"))


def nodes_text(address: str) -> str:
    """CLUSTER NODES as text, which redis-py would parse."""
    return str(ask_port(port_of(address), "CLUSTER", "NODES"))
