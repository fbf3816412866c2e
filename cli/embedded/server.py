"""`shoal.Server`: one standalone server."""

from __future__ import annotations

import errno
import os
import socket
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from shoal.cli.embedded.directives import Config
from shoal.cli.embedded.errors import Error
from shoal.cli.embedded.group import NodeGroup, PathName
from shoal.cli.embedded.process import NodeProcess
from shoal.cli.embedded.snapshots import SnapshotContents, all_commands
from shoal.cli.local.directives import effective_values
from shoal.cli.local.state import PRIVATE, make_private
from shoal.cli.local.storage import Storage
from shoal.cli.network.addresses import LOCAL_HOST, MAX_PORT, Address
from shoal.cli.supervisor.ports import reserve_port
from shoal.support.error_texts import KnownError

if TYPE_CHECKING:
    import redis
    import redis.asyncio

_POLL_SECONDS = 0.01


class Server(NodeGroup):
    """A standalone server in a child process. It never outlives the program that started it.

    Use it in a `with` or `async with` statement, or call `start` and `stop`.

    A killed program does not save into `directory`, so set `appendonly` for that case. When that directive
    changes between two starts, the file with the newest data is converted.

    Args:
        port: The TCP port on the loopback address. 0 chooses a free one.
        unix_socket: Listen on a Unix socket instead: at this path, or at a temporary one if True.
        tls: Whether all connections use TLS, with generated certificates. See `cacert`.
            A Unix socket has no TLS.
        password: The password of the default user.
        config: Directives, such as `{"maxmemory": "10mb", "appendonly": True}`. A value is a string,
            an integer, a boolean, a path, or a list for several arguments.
        directory: Load the data from here, and save it on `stop`. `reset` empties it. Without a
            directory, nothing is kept, and there are no `save` rules unless `config` sets them.
        snapshot: An RDB file, or a folder of `shoal backup`, to start from. `reset` and `restart` return
            to it, and nothing changes it.
        follow_clock: Whether the time is this program's, which freezegun or time-machine may fake.
    """

    def __init__(
        self,
        *,
        port: int = 0,
        unix_socket: bool | str | os.PathLike[str] = False,
        tls: bool = False,
        password: str | None = None,
        config: Config | None = None,
        directory: str | os.PathLike[str] | None = None,
        snapshot: PathName | None = None,
        follow_clock: bool = False,
    ) -> None:
        if not 0 <= port <= MAX_PORT:
            raise ValueError(f"port must be from 0 to {MAX_PORT}, not {port}")
        if port and unix_socket:
            raise ValueError("give either port or unix_socket")
        if tls and unix_socket:
            raise ValueError("give either tls or unix_socket")
        if snapshot is not None and directory is not None:
            raise ValueError("give either snapshot or directory")
        super().__init__(password, config, snapshot, follow_clock=follow_clock, tls=tls)
        self._port = port
        self._unix_socket = unix_socket if isinstance(unix_socket, bool) else Path(unix_socket).absolute()
        self._directory = None if directory is None else Path(directory).absolute()

    @property
    def unix_socket(self) -> str | None:
        """The path of the Unix socket, or None on TCP."""
        address = self._process.address
        return address if isinstance(address, str) else None

    def client(self, **options: Any) -> redis.Redis:
        """Return a new redis-py client, which you close. The options are those of `redis.Redis`."""
        return self._seed.client(**options)

    def async_client(self, **options: Any) -> redis.asyncio.Redis:
        """Like `client`, for asyncio."""
        return self._seed.async_client(**options)

    def kill(self) -> None:
        """Crash the server. It refuses connections until `restart`."""
        self._process.crash()

    def restart(self) -> None:
        """Start the server again at the same address, with the data that it has on disk.

        A running server is killed first.
        """
        self._process.restart()

    def pause(self) -> None:
        """Make the server hang until `resume`. Connections stay open, but get no replies."""
        self._process.set_paused(True)

    def resume(self) -> None:
        """End a pause."""
        self._process.set_paused(False)

    @property
    def _process(self) -> NodeProcess:
        return self._processes[0]

    def _create(self, root: Path, cleanup: ExitStack) -> list[NodeProcess]:
        address: Address | str
        if self._unix_socket:
            path = root / "socket" if self._unix_socket is True else self._unix_socket
            cleanup.callback(_remove_socket, path)
            address = str(path)
        else:
            address = Address(LOCAL_HOST, reserve_port(cleanup, self._port))
        if self._directory is None:
            return [self._new_process(root / "node", address, {"save": ""})]
        self._directory.mkdir(PRIVATE, parents=True, exist_ok=True)
        process = self._new_process(root / "node", address, {"dir": self._directory})
        process.before_launch = partial(self._update_files, self._directory, process.node_dir)
        return [process]

    def _update_files(self, directory: Path, node_dir: Path) -> None:
        """Convert between snapshot and AOF if the node would otherwise load the outdated one."""
        storage = Storage.from_values(directory, effective_values(node_dir, ()))
        if set(directory.iterdir()) <= {storage.snapshot, storage.aof_folder}:  # it serves nothing else
            make_private(directory)
        is_in_aof = storage.is_data_in_aof()
        if is_in_aof is False and storage.uses_aof:
            with self._converter(directory, appendonly="no", save='""') as converter:
                _write_aof(converter._process, directory)
        elif is_in_aof and not storage.uses_aof:
            with self._converter(directory, appendonly="yes", save="3600 1"):
                pass  # it saves when it stops
        if not storage.uses_aof and storage.manifest.exists():
            storage.off_marker.touch()

    def _converter(self, directory: Path, **directives: str) -> Server:
        """Configure a temporary server on the same data directory, with other persistence."""
        converter = _Converter(directory=directory, password=self._password)
        converter._directives = self._directives | directives | {"shutdown-on-sigterm": "default"}
        converter._follows_clock = self._follows_clock
        return converter

    def _bring_up(self) -> None:
        self._process.wait_ready()

    def _flush(self) -> None:
        self._process.call("FLUSHALL")

    def _load(self, contents: SnapshotContents) -> None:
        self._process.call_many(all_commands(contents))
        _write_rdb(self._process)  # for `restart`

    def _save(self) -> None:
        if self._directory is not None:
            self._process.shut_down(self._directory)


class _Converter(Server):
    """Loads one data file and writes the other."""

    def _update_files(self, directory: Path, node_dir: Path) -> None:
        """Convert nothing, because the directives already name the right file."""


def _write_rdb(node: NodeProcess) -> None:
    """Run SAVE, after any background save, which may lack the latest keys."""
    while True:
        try:
            node.call("SAVE")
            return
        except Error as problem:
            if not KnownError.SAVE_IN_PROGRESS.matches(problem):
                raise
        time.sleep(_POLL_SECONDS)


def _write_aof(node: NodeProcess, directory: Path) -> None:
    """Turn the AOF on, and wait until it has all keys. Raises Error."""
    node.call("CONFIG", "SET", "appendonly", "yes")
    while True:
        state = node.info("INFO", "persistence")
        if state["aof_last_bgrewrite_status"] != "ok":
            raise Error(f"cannot write an AOF in {directory}; its snapshot has the data")
        if state["aof_rewrite_in_progress"] == state["aof_rewrite_scheduled"] == "0":
            return
        time.sleep(_POLL_SECONDS)


def _remove_socket(path: Path) -> None:
    """Remove the file that a killed server leaves behind, unless another server listens there."""
    with socket.socket(socket.AF_UNIX) as probe:
        if path.is_socket() and probe.connect_ex(str(path)) == errno.ECONNREFUSED:
            path.unlink()
