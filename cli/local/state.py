"""The state that `shoal up` records in its directory, so that later commands can find the cluster."""

from __future__ import annotations

import hashlib
import os
import shlex
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from shoal.cli.errors import CliError
from shoal.cli.json_files import read_json, write_json
from shoal.cli.network.addresses import DEFAULT_PORT, Address
from shoal.cli.supervisor.launch import OUTPUT_FILE
from shoal.support.processes import ProcessIdentity

FIRST_PORT = 7000
STATE_FILE = "cluster.json"
LOG_FILE = "node.log"
CONFIG_FILE = "nodes.conf"
SETTINGS_FILE = "server.conf"
REPLACES_FILE = "replaces"
"""Holds the ID of a lost node until the empty one in this folder has taken its place."""
PRIVATE = 0o700
"""The mode of each folder that the tool makes. Snapshots and AOFs have all keys, and need no password."""
_LOCKED: ContextVar[Path | None] = ContextVar("locked", default=None)
NO_PROCESS = ProcessIdentity(0, "")


@dataclass(frozen=True, slots=True)
class LocalCluster:
    """The contents of cluster.json. `formed` is set once the first start has succeeded.

    A standalone server is described as a cluster of one node.
    """

    host: str
    ports: tuple[int, ...]
    primaries: int
    replicas: int
    formed: bool = False
    processes: tuple[ProcessIdentity, ...] = field(default=())
    program: tuple[str, ...] = ()
    """The command of the last `shoal up`, for `shoal restart`. The oldest folders lack it."""
    directives: tuple[str, ...] = ()
    run_id: str = ""
    """Identifies the last `shoal up`."""
    tls: bool = False
    directory: str = ""
    """Where cluster.json was saved. This tells a copy of the folder from the original."""
    owns_folders: bool = True
    """False only if an earlier version, which accepted any folder, failed to form the cluster."""
    standalone: bool = False
    python_path: tuple[str, ...] = ()
    """Where the nodes of the last `shoal up` found their plug-ins."""
    bind: str = ""
    """The wildcard on which the nodes listen, if they do. `host` is then one of its addresses."""
    include_folder: str = ""
    """Where relative names in included files start.

    Earlier releases recorded none, and let those files move a node's data. Their folders stay that way.
    """
    started_ns: int = 0
    """When `shoal up` last started it. For earlier releases, this is when they last wrote cluster.json."""
    plain_port: int = 0
    """The plain port of the first node, or 0 without --plain."""
    own_plain_ports: tuple[int, ...] = ()
    """Only under `shoal run`, where they are not consecutive, and `plain_port` is only that of the URL."""
    has_url_of_database_0: bool = False
    """Only the primary endpoint of a single shard under `shoal run` does, which is no proxy."""

    @property
    def listens_on(self) -> str:
        return self.bind or self.host

    @property
    def kind(self) -> str:
        return "standalone server" if self.standalone else "cluster"

    @property
    def addresses(self) -> list[Address]:
        return [Address(self.host, port) for port in self.ports]

    @property
    def alive(self) -> list[ProcessIdentity]:
        return [process for process in self.processes if process.is_alive()]

    @property
    def ensure_command(self) -> str:
        """The command line that starts whichever nodes are down."""
        return f"shoal up --ensure --dir {shlex.quote(self.directory)}"

    def process_of(self, port: int) -> ProcessIdentity:
        return dict(zip(self.ports, self.processes, strict=False)).get(port, NO_PROCESS)

    def with_processes(self, started: Mapping[int, ProcessIdentity]) -> LocalCluster:
        return replace(self, processes=tuple(started.get(port, self.process_of(port)) for port in self.ports))

    def same_shape(self, other: LocalCluster) -> bool:
        return (self.primaries, self.replicas) == (other.primaries, other.replicas)


def default_directory(port: int) -> Path:
    """`$XDG_STATE_HOME/shoal/<port>`, or the same under ~/.local/state.

    A server that has moved off a taken default port is in the folder of that default.
    """
    own = default_root() / str(port)
    if not os.path.exists(own / STATE_FILE):
        for default in (FIRST_PORT, DEFAULT_PORT):
            folder = own.with_name(str(default))
            with suppress(OSError, ValueError):
                if read_json(folder / STATE_FILE, _parse_state).ports[0] == port:
                    return folder
    return own


def default_root() -> Path:
    """Return the parent of the folders of all servers that were started without --dir."""
    base = Path(os.environ.get("XDG_STATE_HOME", ""))
    if base.is_absolute():  # the XDG specification says to ignore a relative path
        return base / "shoal"
    try:
        return Path.home() / ".local" / "state" / "shoal"
    except RuntimeError:
        raise CliError("this user has no home folder; name a folder for the data with --dir") from None


def load_state(directory: Path) -> LocalCluster | None:
    """The recorded cluster, or None if there is none. Raises CliError if cluster.json cannot be read."""
    path = directory / STATE_FILE
    try:
        cluster = read_json(path, _parse_state)
        started_ns = cluster.started_ns or path.stat().st_mtime_ns
    except FileNotFoundError:
        return None
    except OSError as problem:
        raise CliError(f"cannot read {path} ({problem.strerror}); use another --dir") from problem
    except ValueError as problem:
        raise CliError(f"{path} makes no sense ({problem}); move it away or use another --dir") from problem
    processes = () if _is_copy(path, cluster) else cluster.processes
    return replace(cluster, directory=str(directory), processes=processes, started_ns=started_ns)


def _parse_state(fields: Any) -> LocalCluster:
    if not fields["ports"]:
        raise ValueError("it has no ports")
    return LocalCluster(
        host=str(fields["host"]),
        ports=tuple(int(port) for port in fields["ports"]),
        primaries=int(fields["primaries"]),
        replicas=int(fields["replicas"]),
        formed=bool(fields["formed"]),
        processes=tuple(
            ProcessIdentity(int(p["pid"]), str(p["started"]), bool(p.get("is_asleep")))
            for p in fields["processes"]
        ),
        program=tuple(map(str, fields.get("program", ()))),
        directives=tuple(map(str, fields.get("directives", ()))),
        run_id=str(fields.get("run_id", "")),
        tls=bool(fields.get("tls")),
        directory=str(fields.get("directory", "")),
        owns_folders=bool(fields.get("owns_folders", fields["formed"])),
        standalone=bool(fields.get("standalone")),
        python_path=tuple(map(str, fields.get("python_path", ()))),
        bind=str(fields.get("bind", "")),
        include_folder=str(fields.get("include_folder", "")),
        started_ns=int(fields.get("started_ns", 0)),
        plain_port=int(fields.get("plain_port", 0)),
        own_plain_ports=tuple(map(int, fields.get("own_plain_ports", ()))),
        has_url_of_database_0=bool(fields.get("has_url_of_database_0")),
    )


def _is_copy(path: Path, cluster: LocalCluster) -> bool:
    """Whether the recorded processes belong to another folder. A folder that was renamed keeps them."""
    with suppress(OSError, ValueError):
        if in_use := folder_in_use(cluster):
            return not in_use.samefile(path.parent)
        original = Path(cluster.directory, STATE_FILE)
        if cluster.directory and not original.parent.samefile(path.parent):
            return read_json(original, _parse_state).run_id == cluster.run_id
    return False


def folder_in_use(cluster: LocalCluster) -> Path | None:
    """Where the cluster.json of running nodes is now. A process keeps its working directory through a rename.

    None if no node runs, if the folder is gone, or if a `dir` directive has put the nodes elsewhere.
    """
    for process in filter(ProcessIdentity.is_alive, cluster.processes):
        with suppress(OSError, ValueError):
            folder = process.working_directory().parent
            if process in read_json(folder / STATE_FILE, _parse_state).processes:
                return folder
    return None


def save_state(directory: Path, cluster: LocalCluster) -> None:
    """Write cluster.json. Only its owner can read directives, since they may hold a password."""
    with writing_to(directory):
        directory.mkdir(PRIVATE, parents=True, exist_ok=True)
        fields = asdict(replace(cluster, directory=str(directory.resolve())))
        write_json(directory / STATE_FILE, fields, 0o600 if cluster.directives else 0o666)
    add_to_index(directory, cluster)


def was_renamed(directory: Path) -> bool:
    """Whether cluster.json was saved under another name of its folder."""
    with suppress(OSError, ValueError):
        saved_in = read_json(directory / STATE_FILE, _parse_state).directory
        return saved_in not in ("", str(directory.resolve()))
    return False


def _index_folder() -> Path:
    """Return the folder of the server index.

    It is beside the default folders, so that it survives when they are all deleted.
    """
    return default_root().with_name("shoal-index")


def add_to_index(directory: Path, cluster: LocalCluster) -> None:
    """Copy cluster.json, without its directives, to the user's index, so that `shoal ls` finds any --dir.

    Each start has its own entry. A new server in a folder thus does not hide the nodes of a deleted one.
    Nor does a copy that has taken the name of a renamed folder, because it has another inode.
    """
    with suppress(CliError, OSError):  # a server with its own --dir needs no home folder
        folder = str(directory.resolve())
        name = hashlib.sha256(ascii((folder, directory.stat().st_ino, cluster.run_id)).encode()).hexdigest()
        path = _index_folder() / f"{name[:32]}.json"
        path.parent.mkdir(PRIVATE, parents=True, exist_ok=True)
        write_json(path, asdict(replace(cluster, directory=folder, directives=())), 0o600)
        for other, entry in read_index().items():
            if other != path and entry.directory == folder and not entry.alive:
                other.unlink(missing_ok=True)


def read_index() -> dict[Path, LocalCluster]:
    """Map each file of the index to its entry."""
    entries = {}
    with suppress(CliError, OSError):
        for path in sorted(_index_folder().glob("*.json")):
            with suppress(OSError, ValueError):  # another command has just removed it
                entries[path] = read_json(path, _parse_state)
    return entries


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Wait until no other command is replacing a process of this cluster, and keep others from doing so.

    The holder may take the lock again.
    """
    import fcntl  # Windows lacks it, and the client commands import this module

    if _LOCKED.get() == directory:
        yield
        return
    with ExitStack() as cleanup:
        cleanup.callback(_LOCKED.reset, _LOCKED.set(directory))
        with suppress(OSError):  # the directory was deleted, or its file system has no locks
            descriptor = os.open(directory, os.O_RDONLY)
            cleanup.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


@contextmanager
def writing_to(directory: Path) -> Iterator[None]:
    """Convert an OSError in the block to a CliError that names `directory`."""
    try:
        yield
    except OSError as problem:
        raise CliError(
            f"cannot write to {directory} ({problem.strerror}); choose another folder with --dir"
        ) from problem


def make_private(folder: Path) -> None:
    """Close an existing folder to other users, unless it is missing or its file system has no modes."""
    with suppress(OSError):
        if folder.stat().st_mode & 0o077:
            folder.chmod(PRIVATE)


def node_directory(directory: Path, port: int) -> Path:
    return directory / str(port)


def is_saving(directory: Path, within_seconds: float) -> bool:
    """Whether any node has recently written to a temporary snapshot or AOF."""
    since = time.time() - within_seconds
    for pattern in ("temp-*", "*/temp-*", "*/*/temp-*"):
        for path in directory.glob(pattern):
            with suppress(FileNotFoundError):  # it was completed and renamed
                if path.stat().st_mtime >= since:
                    return True
    return False


def read_log(node_dir: Path) -> str:
    """Return a node's output, which explains an exit before the log was open, and then its log."""
    return "".join(_read_files(node_dir, OUTPUT_FILE, LOG_FILE))


def log_tail(node_dir: Path, lines: int = 15, log: Path | str = LOG_FILE) -> list[str]:
    """The end of the log, and then that of the output. The log may be that of an earlier start."""
    return [line for text in _read_files(node_dir, log, OUTPUT_FILE) for line in text.splitlines()[-lines:]]


def _read_files(node_dir: Path, *names: Path | str) -> list[str]:
    return [(node_dir / name).read_text(errors="replace") for name in names if (node_dir / name).is_file()]


def require_state(directory: Path) -> LocalCluster:
    cluster = load_state(directory)
    if cluster is None:
        raise CliError(f"no cluster in {directory}; start one with shoal up, or name another --dir or --port")
    return cluster
