"""The server processes of one local cluster, as children of this process."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import trio

from shoal.cli.errors import CliError
from shoal.cli.local.certificates import create_certificates, node_directives
from shoal.cli.local.directives import NODE_TIMEOUT, effective_values, values_of
from shoal.cli.local.folders import close_folders
from shoal.cli.local.hosts import announcement
from shoal.cli.local.input_files import with_pinned_location
from shoal.cli.local.ports import EXTRA_PORTS, extra_port, plain_directive, url_port
from shoal.cli.local.settings import change_settings, upgrade_plain_settings, write_settings
from shoal.cli.local.shared_port import remove_unused_socket, sharing_variables
from shoal.cli.local.state import (
    CONFIG_FILE,
    LOG_FILE,
    PRIVATE,
    SETTINGS_FILE,
    LocalCluster,
    locked,
    log_tail,
    node_directory,
    require_state,
    writing_to,
)
from shoal.cli.local.storage import Storage, needs_conversion
from shoal.cli.local.storage_switch import adopt_snapshot, set_aside
from shoal.cli.local.unsaved import explain_unsaved, find_unsaved, is_any_node_saving
from shoal.cli.supervisor.launch import OUTPUT_FILE
from shoal.cli.supervisor.processes import Child, Launch, spawn
from shoal.cli.tasks import POLL_SECONDS, until
from shoal.cli.topology.databases import PLAIN_DIRECTIVES
from shoal.support.processes import ProcessIdentity, identify

STOP_TIMEOUT = 15.0
EXIT_SECONDS = 3.0
"""How long a node may take from the end of its save to its exit."""
SAVE_STALLED_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class ServerCommand:
    """How to start a node: the program, extra directives, and the configuration file of a new node."""

    program: Sequence[str]
    directives: Sequence[str]
    settings: Mapping[str, str]
    python_path: Sequence[str]
    include_folder: str


class LocalNodes:
    """Starts, watches and stops one process per node."""

    def __init__(self, cluster: LocalCluster, directory: Path, command: ServerCommand) -> None:
        self._cluster = cluster
        self._directory = directory
        self._command = command
        self._children: dict[int, Child] = {}
        self.new_aofs: list[int] = []
        """The nodes whose snapshot has become their AOF."""
        self.unwanted_aofs: dict[int, Storage] = {}
        """The nodes that started with an AOF only to load it. They need `turn_aof_off`."""

    def start(self, ports: Sequence[int]) -> dict[int, ProcessIdentity]:
        """Start these nodes. Raises CliError if the program cannot run or the directory is not writable."""
        close_folders(self._directory, self._cluster)
        with writing_to(self._directory):
            launches = [self._prepare(port) for port in ports]
        python_path = os.pathsep.join(self._command.python_path)
        variables = {"PYTHONPATH": python_path} if python_path else {}
        if shared := url_port(self._cluster, self._command.directives):
            variables |= sharing_variables(plain_directive(self._cluster), shared, self._directory)
        try:
            children = spawn(self._command.program, launches, variables)
        except OSError as problem:
            raise CliError(
                f"cannot run {self._command.program[0]} ({problem.strerror}); "
                "name the server with --server or SHOAL_SERVER"
            ) from problem
        self._children.update(zip(ports, children, strict=True))
        identities = (identify(child.pid) for child in children)
        return dict(zip(ports, identities, strict=True))

    def _prepare(self, port: int) -> Launch:
        """Create a node's directory and files, and return its command line. Raises OSError."""
        node_dir = node_directory(self._directory, port)
        node_dir.mkdir(PRIVATE, parents=True, exist_ok=True)
        (node_dir / OUTPUT_FILE).write_bytes(b"")
        settings = node_dir / SETTINGS_FILE
        # A file left by an interrupted first start may have different settings, so replace it.
        if not (self._cluster.formed and settings.exists()):
            write_settings(settings, self._command.settings)
        if self._cluster.plain_port:
            _convert_to_plain(node_dir)
        values = effective_values(node_dir, self._command.directives, self._command.include_folder)
        self._prepare_data(port, Storage.from_values(node_dir, values))
        location = {
            "port": str(port),
            "bind": self._cluster.listens_on,
            "dir": str(node_dir),
            "logfile": str(node_dir / LOG_FILE),
        }
        if not self._cluster.standalone:
            location |= {"cluster-enabled": "yes", "cluster-config-file": CONFIG_FILE}
        if self._cluster.tls:
            create_certificates(self._directory, self._cluster.host)
            location |= node_directives(self._directory, port)
        location |= announcement(self._cluster, values)
        directives = [word for name, value in location.items() for word in (f"--{name}", value)]
        directives += with_pinned_location(self._command.directives, self._command.include_folder, location)
        if port in self.unwanted_aofs:
            directives += ["--appendonly", "yes"]
        directives += ["--daemonize", "no"]  # otherwise the tool would lose the process
        for directive in EXTRA_PORTS:
            if extra := extra_port(directive, self._cluster, self._command.directives, port):
                directives += [f"--{directive}", str(extra)]
        return Launch([str(settings), *directives], node_dir)

    def _prepare_data(self, port: int, new: Storage) -> None:
        """Make sure that a node loads its latest data (see storage.py). Raises CliError or OSError."""
        cluster = self._cluster
        old = Storage.of(node_directory(self._directory, port), cluster.directives, cluster.include_folder)
        must_convert = cluster.formed and needs_conversion(old, new)
        if must_convert and new.uses_aof:
            adopt_snapshot(new)
            self.new_aofs.append(port)
        elif must_convert:
            self.unwanted_aofs[port] = new
        elif not new.uses_aof and new.manifest.exists():
            new.off_marker.touch()  # an edit of server.conf may turn the AOF on again
        elif not new.uses_aof and cluster.formed:
            set_aside(new.single_file_aof)  # a failed start may have left it, and it has no marker

    def remember_node_timeout(self) -> None:
        """Write a timeout from the directives to each server.conf, once the nodes have accepted it."""
        if timeout := values_of(self._command.directives).get(NODE_TIMEOUT):
            with writing_to(self._directory):
                for port in self._children:
                    change_settings(
                        node_directory(self._directory, port) / SETTINGS_FILE, {NODE_TIMEOUT: timeout}
                    )

    def exited(self) -> dict[int, int]:
        """Map the port of each exited node to its exit status. A negative status is a signal."""
        polled = {port: child.poll() for port, child in self._children.items()}
        return {port: status for port, status in polled.items() if status is not None}

    async def fail_on_first_exit(self) -> NoReturn:
        """Wait for the first node to exit, then raise CliError with the tail of its log."""
        await until(lambda: bool(self.exited()))
        port, status = next(iter(self.exited().items()))
        tail = log_tail(node_directory(self._directory, port))
        below = "the end of its log is below" if tail else "it wrote no log"
        raise CliError(f"node {port} ended during start-up with status {status}; {below}", tail)

    async def until_all_exited(self, report: Callable[[int, int], None]) -> None:
        """Wait for all nodes to exit, calling `report` with the port and status of each."""
        reported: set[int] = set()
        while len(reported) < len(self._children) or self._saved_processes():
            for port, status in self.exited().items():
                if port not in reported:
                    reported.add(port)
                    report(port, status)
            await trio.sleep(POLL_SECONDS)

    async def stop(self) -> int:
        """Stop all nodes, also those that `shoal restart` has replaced. Returns how many were killed."""
        running = [child for child in self._children.values() if child.poll() is None]
        own = {identify(child.pid) for child in running}
        with trio.CancelScope(shield=True):
            killed = await stop_processes(self._directory, list(own.union(self._saved_processes())))
        for child in running:
            child.wait()
        return killed

    def _saved_processes(self) -> list[ProcessIdentity]:
        """The running nodes in cluster.json, unless a later `shoal up` has started them."""
        with locked(self._directory), suppress(CliError):
            saved = require_state(self._directory)
            if saved.run_id == self._cluster.run_id:
                return saved.alive
        return []


def _convert_to_plain(node_dir: Path) -> None:
    """Give a node the directives of --plain, unless it has them. Values that the user has saved stay.

    cluster.json changes first, and each node follows when it starts. So any start finishes a conversion.
    """
    saved = effective_values(node_dir, ())
    if "cluster-whole-databases" not in saved:
        missing = {name: value for name, value in PLAIN_DIRECTIVES.items() if name not in saved}
        change_settings(node_dir / SETTINGS_FILE, missing)
    upgrade_plain_settings(node_dir / SETTINGS_FILE)


async def stop_processes(
    directory: Path, processes: Sequence[ProcessIdentity], *, needs_data: bool = True
) -> int:
    """Send SIGTERM to the nodes, then SIGKILL to any that hang. Returns how many were killed.

    A node that cannot save has the only copy of its data, so it is left running, and this raises CliError.
    """
    for process in processes:
        process.terminate()
    await until_stopped(directory, lambda: not any(process.is_alive() for process in processes))
    hanging = [process for process in processes if process.is_alive()]
    unsaved = await find_unsaved(directory, hanging) if hanging and needs_data else {}
    await kill_processes([process for process in hanging if process not in unsaved.values()])
    if unsaved:
        raise explain_unsaved(directory, unsaved)
    remove_unused_socket(directory)
    return len(hanging)


async def kill_processes(processes: Sequence[ProcessIdentity]) -> None:
    for process in processes:
        process.signal(signal.SIGKILL)
    await until(lambda: not any(process.is_alive() for process in processes))


async def until_stopped(directory: Path, have_exited: Callable[[], bool]) -> None:
    """Wait for the nodes to exit after SIGTERM. Give up only if none of them is still saving.

    A large dataset takes a long time to save, and killing the node would lose all writes since its last save.
    """
    while not have_exited():
        with trio.move_on_after(STOP_TIMEOUT):
            await until(have_exited)
            return
        if not is_any_node_saving(directory, SAVE_STALLED_SECONDS):
            with trio.move_on_after(EXIT_SECONDS):
                await until(have_exited)
            if not is_any_node_saving(directory, SAVE_STALLED_SECONDS):
                return
