"""Fixtures that start real servers for the commands, and kill them after the test."""

from __future__ import annotations

import contextlib
import io
import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from shoal.cli.main import main
from tests.patience import DEADLINE_SECONDS, attempts
from tests.peers import REDIS7_SERVER, needs
from tests.ports import HOST, free_ports
from tests.processes.launcher import SHOAL, Process, launch
from tests.processes.nodes import check_dataset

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
    out, err, stdin = io.StringIO(), io.StringIO(), sys.stdin
    sys.stdin = io.StringIO(input)
    try:
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
            status = main(list(map(str, arguments)))
    finally:
        sys.stdin = stdin
    return Outcome(status, out.getvalue(), err.getvalue())


def shoal_process(*arguments: object, input: str = "", env: dict[str, str] | None = None) -> Outcome:
    """Run `shoal` as a subprocess."""
    done = subprocess.run(
        shoal_command(*arguments),
        input=input,
        capture_output=True,
        text=True,
        timeout=DEADLINE_SECONDS,
        env={**os.environ, **(env or {})},
        check=False,
    )
    return Outcome(done.returncode, done.stdout, done.stderr)


def shoal_command(*arguments: object) -> list[str]:
    return [sys.executable, "-m", "shoal.cli.main", *map(str, arguments)]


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
        port = int(address.rpartition(":")[2])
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
    """Three primaries without replicas."""
    addresses = nodes.start(3)
    made = shoal("create", *addresses, "--yes")
    assert made.status == 0, made
    return addresses


def client(address: str, **options: Any) -> redis.Redis:
    host, _, port = address.rpartition(":")
    # Looking up the driver information takes longer than the command itself.
    return redis.Redis(host, int(port), decode_responses=True, socket_timeout=10, driver_info=None, **options)


def ask(address: str, *command: object) -> Any:
    """Send one command to one node, without following redirections."""
    with client(address) as connection:
        return connection.execute_command(*command)


def node_id(address: str) -> str:
    return str(ask(address, "CLUSTER MYID"))
