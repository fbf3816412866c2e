"""Starts processes. Within `forking()`, Shoal's nodes and its tool are forked from preloaded parents.

Imports are most of their startup time, and the tests start over a thousand nodes. A forked program is still a
process of its own that runs the real `main`.

A child inherits its parent's hash seed, and equal seeds could hide a dependence on set order. So each parent
has only one child at a time, and the parents take turns. Only the nodes of an earlier release share a seed,
because their code is not under test.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from multiprocessing.reduction import send_handle
from pathlib import Path
from tempfile import TemporaryDirectory

from shoal.cli.supervisor.launch import OUTPUT_FILE
from shoal.cli.supervisor.processes import Launch, own_server
from tests.support.data_warnings import check_status
from tests.support.patience import DEADLINE_SECONDS

SHOAL = (sys.executable, "-m", "shoal.node.runtime.main")
TOOL = (sys.executable, "-m", "shoal.cli.main")
FORK_SERVER = (sys.executable, "-P", str(Path(__file__).with_name("fork_server.py")))
_NAMES = {SHOAL: "shoal-server", TOOL: "shoal"}


class Parent:
    """A running `fork_server.py`. `process` is that program, or the template from which it was forked."""

    def __init__(
        self, program: tuple[str, ...], connection: Connection, process: subprocess.Popen[bytes]
    ) -> None:
        self.program = program
        self.connection = connection
        self._process = process

    def fork(
        self, arguments: Sequence[str], directory: Path, environment: dict[str, str], streams: Sequence[int]
    ) -> int:
        """Return the child's pid."""
        self.connection.send((list(arguments), str(directory.absolute()), environment))
        for fd in streams:
            send_handle(self.connection, fd, self._process.pid)
        pid: int = self.connection.recv()
        return pid

    def close(self) -> None:
        self.connection.close()
        self._process.wait()


class Template:
    """A `fork_server.py` that has imported an earlier release, and forks the parents of its nodes."""

    def __init__(self, program: tuple[str, ...], variables: Mapping[str, str]) -> None:
        self.program = program
        self._variables = variables
        self._parents: list[Parent] = []
        environment = {**os.environ, **variables}
        self._connection, self._process = _start_fork_server(_NAMES[SHOAL], environment, "template")

    def start_node(self, arguments: Sequence[str], directory: Path, streams: Sequence[int]) -> ForkedProcess:
        idle = _idle_parents[self.program]
        parent = idle.popleft() if idle else self._fork_parent()
        environment = {**os.environ, **self._variables}
        return ForkedProcess(parent, parent.fork(arguments, directory, environment, streams))

    def _fork_parent(self) -> Parent:
        connection, remote = Pipe()
        with remote:
            send_handle(self._connection, remote.fileno(), self._process.pid)
        self._parents.append(Parent(self.program, connection, self._process))
        return self._parents[-1]

    def close(self) -> None:
        for parent in self._parents:
            parent.connection.close()
        self._connection.close()
        self._process.wait(DEADLINE_SECONDS)


class ForkedProcess:
    """The child of a `Parent`, with the part of `subprocess.Popen`'s interface that tests use."""

    def __init__(self, parent: Parent, pid: int) -> None:
        self._parent = parent
        self.pid = pid
        self.returncode: int | None = None

    def poll(self, timeout: float | None = 0) -> int | None:
        if self.returncode is None and self._parent.connection.poll(timeout):
            self.returncode = self._parent.connection.recv()
            _idle_parents[self._parent.program].append(self._parent)
        return self.returncode

    def wait(self, timeout: float | None = None) -> int:
        if (status := self.poll(timeout)) is None:
            raise subprocess.TimeoutExpired(self._parent.program, timeout)
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process = subprocess.Popen[bytes] | ForkedProcess

_idle_parents: dict[tuple[str, ...], deque[Parent]] = {program: deque() for program in _NAMES}
_parents_environment: dict[str, str] | None = None
"""None outside `forking()`."""
_templates: list[Template] = []
_spawned: list[Process] = []
"""Nobody waits for the nodes of `shoal up --detach`, but their parents are needed again."""


def launch(command: Sequence[str], directory: Path, output: Path = Path(os.devnull)) -> Process:
    """Start a server in `directory`, and append its standard output and error to `output`."""
    with open(os.devnull, "rb") as nothing, output.open("ab") as log:
        return _launch(command, directory, (nothing.fileno(), log.fileno(), log.fileno()))


def run(
    command: Sequence[str],
    directory: Path = Path(),
    text: str = "",
    variables: Mapping[str, str] | None = None,
    seconds: float = DEADLINE_SECONDS,
) -> subprocess.CompletedProcess[str]:
    """Run a program that is expected to end by itself, with `text` as its standard input."""
    with TemporaryDirectory() as folder:
        stdin, stdout, stderr = (Path(folder, name) for name in ("stdin", "stdout", "stderr"))
        stdin.write_text(text)
        with stdin.open("rb") as source, stdout.open("ab") as output, stderr.open("ab") as errors:
            streams = (source.fileno(), output.fileno(), errors.fileno())
            process = _launch(command, directory, streams, variables)
        try:
            status = process.wait(seconds)
        finally:
            process.kill()
            process.wait()
        if tuple(command[: len(TOOL)]) == TOOL:
            check_status(command[len(TOOL) :], status, stdout.read_text())
        return subprocess.CompletedProcess(command, status, stdout.read_text(), stderr.read_text())


def spawn_forked(
    program: Sequence[str], launches: Sequence[Launch], variables: Mapping[str, str]
) -> list[Process]:
    """Stands in for `supervisor.processes.spawn`, in tests whose subject is not the start of nodes."""
    assert list(program) == own_server(), "another program needs the tool in a process of its own"
    nodes = []
    for each in launches:
        with open(os.devnull, "rb") as nothing, (each.node_dir / OUTPUT_FILE).open("wb") as output:
            streams = (
                nothing.fileno() if each.stdin is None else each.stdin,
                output.fileno(),
                output.fileno(),
            )
            nodes.append(_launch([*SHOAL, *each.arguments], each.node_dir, streams, variables))
            _spawned.append(nodes[-1])
    return nodes


def _launch(
    command: Sequence[str],
    directory: Path,
    streams: Sequence[int],
    variables: Mapping[str, str] | None = None,
) -> Process:
    for template in _templates:
        if tuple(command[: len(template.program)]) == template.program and not variables:
            return template.start_node(command[len(template.program) :], directory, streams)
    environment = {**os.environ, **(variables or {})}
    program, arguments = tuple(command[: len(SHOAL)]), command[len(SHOAL) :]
    if program in _NAMES and _parents_suit(environment):
        _spawned[:] = [node for node in _spawned if node.poll() is None]
        # Skip the parent that became idle last, so that a restart changes the seed.
        idle = _idle_parents[program]
        if len(idle) > 1:
            parent = idle.popleft()
        else:
            parent = Parent(program, *_start_fork_server(_NAMES[program], _parents_environment))
        return ForkedProcess(parent, parent.fork(arguments, directory, environment, streams))
    stdin, stdout, stderr = streams
    return subprocess.Popen(
        command, cwd=directory, env=environment, stdin=stdin, stdout=stdout, stderr=stderr
    )


def _start_fork_server(
    name: str, environment: Mapping[str, str] | None, *options: str
) -> tuple[Connection, subprocess.Popen[bytes]]:
    connection, remote = Pipe()
    with remote:
        fd = remote.fileno()
        command = [*FORK_SERVER, name, str(fd), *options]
        return connection, subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, pass_fds=[fd])


@contextmanager
def forking_release(program: tuple[str, ...]) -> Iterator[None]:
    """Within the block, fork the nodes of an earlier release. `program` comes from `unpack_server`."""
    _env, *assignments = program[: -len(SHOAL)]
    template = Template(program, dict(each.split("=", 1) for each in assignments))
    _templates.append(template)
    _idle_parents[program] = deque()
    try:
        yield
    finally:
        _templates.remove(template)
        del _idle_parents[program]
        template.close()


@contextmanager
def forking() -> Iterator[None]:
    """Let this module fork within the block, and end the parents afterwards."""
    global _parents_environment
    _parents_environment = dict(os.environ)
    try:
        yield
    finally:
        _parents_environment = None
        for node in _spawned:
            node.kill()
            node.wait()
        for idle in _idle_parents.values():
            while idle:
                idle.pop().close()


def _parents_suit(environment: Mapping[str, str]) -> bool:
    """Python reads some variables only at its start. A child applies PYTHONPATH itself."""
    if _parents_environment is None:
        return False
    changed = {name for name, _ in environment.items() ^ _parents_environment.items()} - {"PYTHONPATH"}
    return not any(name.startswith(("PYTHON", "LANG", "LC_")) for name in changed)
