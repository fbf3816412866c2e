"""Finds all local servers of this user: in default folders, in their own, and in folders that are gone."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from shoal.cli.console.wording import count
from shoal.cli.errors import CliError
from shoal.cli.local.state import (
    NO_PROCESS,
    STATE_FILE,
    LocalCluster,
    default_root,
    folder_in_use,
    load_state,
    read_index,
)
from shoal.support.processes import ProcessIdentity


@dataclass(frozen=True, slots=True)
class LocalServer:
    """A cluster or a standalone server that `shoal up` has made."""

    cluster: LocalCluster
    origin: Path
    """The folder in which it was started. It differs from `directory` after a rename."""
    is_lost: bool = False
    """Whether its nodes run although their cluster.json is gone. Another server may have the folder now."""

    @property
    def directory(self) -> Path:
        return Path(self.cluster.directory)

    @property
    def is_running(self) -> bool:
        return bool(self.cluster.alive)

    @property
    def name(self) -> str:
        return f"the {self.cluster.kind} at {self.cluster.addresses[0]}"

    @property
    def pids(self) -> str:
        return f"pid {', '.join(str(process.pid) for process in self.cluster.alive)}"

    @property
    def options(self) -> str:
        """The options that name it, whatever other servers there are."""
        port = f"--port {self.cluster.ports[0]} " if self.is_lost else ""
        return f"{port}--dir {shlex.quote(str(self.directory))}"

    def describe(self) -> str:
        state = f"runs ({self.pids})" if self.is_running else "is stopped"
        return f"{self.name} {state}{', without its folder' if self.is_lost else ''}"

    def explain_loss(self) -> CliError:
        """Build the error for a command on a server that runs without its folder."""
        processes = count(len(self.cluster.alive), "node")
        return CliError(
            f"{self.name} still has {processes} running ({self.pids}), "
            f"but {self.directory / STATE_FILE} is gone",
            [
                f"To keep the data, first run: shoal backup {self.cluster.addresses[0]} FOLDER",
                f"To stop it and give up the data: shoal down --delete {self.options}",
            ],
        )


@dataclass(frozen=True, slots=True)
class Inventory:
    servers: list[LocalServer] = field(default_factory=list)
    unreadable: dict[Path, CliError] = field(default_factory=dict)


def take_inventory() -> Inventory:
    """List the servers by port, from the default folders and the index that each `shoal up` adds to.

    Running processes that only the index knows become a lost server. Obsolete index entries are deleted.
    """
    # The index is written after cluster.json. Reading it first ensures that no new process seems lost.
    index = read_index()
    found = Inventory()
    origins = {}
    for folder in _default_folders():
        origins[_real(folder)] = (folder, folder)
    for entry in index.values():
        started_in = Path(entry.directory)
        origins.setdefault(_real(started_in), (started_in, started_in))
    for entry in index.values():
        if renamed := folder_in_use(entry):
            origins.setdefault(_real(renamed), (renamed, Path(entry.directory)))
    for folder, origin in origins.values():
        try:
            if cluster := load_state(folder):
                found.servers.append(LocalServer(cluster, origin))
        except CliError as problem:
            found.unreadable[folder] = problem

    saved = {process for server in found.servers for process in server.cluster.processes}
    present = {_real(server.directory) for server in found.servers}
    unreadable = set(map(_real, found.unreadable))
    for path, entry in index.items():
        folder = Path(entry.directory)
        if _real(folder) in unreadable:
            continue
        if set(entry.alive) - saved:
            lost = entry.with_processes(dict.fromkeys(_ports_of(entry, saved), NO_PROCESS))
            found.servers.append(LocalServer(lost, folder, is_lost=True))
            saved.update(entry.processes)
        elif not entry.alive and _real(folder) not in present:
            with suppress(OSError):
                path.unlink()
    found.servers.sort(key=lambda server: (server.cluster.ports[0], server.cluster.directory))
    return found


def is_same_folder(first: Path, second: Path) -> bool:
    return _real(first) == _real(second)


def _real(folder: Path) -> str:
    return os.path.realpath(folder)


def _ports_of(cluster: LocalCluster, processes: set[ProcessIdentity]) -> list[int]:
    return [port for port in cluster.ports if cluster.process_of(port) in processes]


def _default_folders() -> list[Path]:
    """List the default folders that hold a cluster.json.

    Earlier releases kept no index, so these folders count without an entry.
    """
    try:
        return [path.parent for path in sorted(default_root().glob(f"*/{STATE_FILE}"))]
    except (CliError, OSError):  # the user has no home directory, as in many containers
        return []
