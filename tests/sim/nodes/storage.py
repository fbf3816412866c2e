"""A disk in memory, behind the runtime's `Disk` interface. It can be full, slow or hung, and lose power.

A power failure cuts files anywhere after their last fsync, and undoes any number of the latest changes of
names that no fsync of a directory has covered. As on ext4, those changes reach the disk in order, and a
rename that replaces a file reaches it after the new contents. Older files are written back first.
"""

from __future__ import annotations

import errno
import io
import os
from collections.abc import Callable, Container
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random

from shoal.cluster.nodes_conf.config_file import format_config, parse_config
from shoal.cluster.state.saved import SavedConfig
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.nodes_file import NodesFile
from tests.sim.nodes import tasks, threads

LATENCY_MS = 2


@dataclass(eq=False)
class File:
    data: bytearray = field(default_factory=bytearray)
    durable_size: int = 0


class Storage:
    """The files of a machine. They outlive its processes."""

    def __init__(self) -> None:
        self.files: dict[str, File] = {}
        self.free_bytes: int | None = None
        """None means plenty. Freed space is not added, as if another writer took it at once."""
        self.has_hard_links = False
        """Without them, a full disk soon keeps the node from saving nodes.conf, which is the harder case."""
        self.latency_ms = LATENCY_MS
        self.is_hung = False
        """Whether each fsync blocks. Writes still reach the kernel's cache."""
        self.error: int | None = None
        """While set, every change to a file or a name fails with this errno."""
        self.mount_id = "1"
        """Empty for a file system that does not show when it is mounted again."""
        self.after_hang: list[Callable[[], None]] = []
        """The actions that wake the blocked threads."""
        self._unsynced_names: list[dict[str, File]] = []
        """The earlier states of `files` that a power failure can bring back."""

    def copy(self) -> Storage:
        """Return a healthy disk with the same files, including what is not durable yet."""
        states = [*self._unsynced_names, self.files]
        copies = {
            file: File(file.data.copy(), file.durable_size) for each in states for file in each.values()
        }
        other = Storage()
        *other._unsynced_names, other.files = [
            {name: copies[file] for name, file in each.items()} for each in states
        ]
        return other

    def end_hang(self) -> None:
        self.is_hung = False
        while self.after_hang:
            self.after_hang.pop(0)()

    async def wait_while_hung(self) -> None:
        while self.is_hung:
            self.after_hang.append(tasks.Task.current.wake)
            await tasks.suspend()

    def check_writable(self) -> None:
        if self.error is not None:
            raise OSError(self.error, os.strerror(self.error))

    def remount(self) -> None:
        """Mount the file system again, which ends its error."""
        self.error = None
        self.mount_id += "+"

    def change_names(self) -> dict[str, File]:
        self.check_writable()
        self._unsynced_names.append(self.files.copy())
        return self.files

    def sync_names(self) -> None:
        self._unsynced_names.clear()

    def write_back(self) -> None:
        """The kernel does this by itself after a while."""
        self.sync_names()
        for file in self.files.values():
            file.durable_size = len(file.data)

    def erase(self, *, keep: Container[str] = ()) -> None:
        self.files = {name: file for name, file in self.files.items() if name in keep}
        self.write_back()

    def lose_power(self, rng: Random) -> None:
        states = [*self._unsynced_names, self.files]
        self.files = rng.choice([states[0], rng.choice(states)])
        self.sync_names()
        unsynced = [file for file in self.files.values() if file.durable_size < len(file.data)]
        written_back = rng.randint(-1, len(unsynced))
        for age, file in enumerate(unsynced):
            if age <= written_back:
                size = len(file.data)
                file.durable_size = size if age < written_back else rng.randint(file.durable_size, size)
            del file.data[file.durable_size :]


class MemoryDisk(Disk):
    """One process's access to a `Storage`. `before_change` gets the name of each operation that writes."""

    def __init__(self, storage: Storage, before_change: Callable[[str], None]) -> None:
        self.storage, self._before_change = storage, before_change
        self._open: dict[int, File] = {}
        self._reusable_bytes: dict[int, int] = {}
        self._numbers = count(1)

    def _find(self, path: Path) -> File:
        if not self.exists(path):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
        return self.storage.files[str(path)]

    def _describe(self, file: File) -> int:
        fd = next(self._numbers)
        self._open[fd] = file
        return fd

    def make_directory(self, path: Path) -> None:
        pass

    def exists(self, path: Path) -> bool:
        return str(path) in self.storage.files

    def size(self, path: Path) -> int:
        return len(self._find(path).data)

    def is_same_file(self, first: Path, second: Path) -> bool:
        return self._find(first) is self._find(second)

    def read(self, path: Path) -> bytes:
        return bytes(self._find(path).data)

    def open_to_read(self, path: Path) -> io.BytesIO:
        return io.BytesIO(self.read(path))

    def read_at(self, file: io.BytesIO, size: int, offset: int) -> bytes:
        return file.getvalue()[offset : offset + size]

    def open_to_append(self, path: Path) -> int:
        if not self.exists(path):
            self.storage.change_names()[str(path)] = File()
        return self._describe(self._find(path))

    def create(self, path: Path, mode: int = 0o644) -> int:
        fd = self.open_to_append(path)
        self.truncate(fd, 0)
        return fd

    def open_to_overwrite(self, path: Path) -> int:
        size, fd = self.size(path), self.create(path)
        self._reusable_bytes[fd] = size
        return fd

    def duplicate(self, fd: int) -> int:
        return self._describe(self._open[fd])

    def start_writer(self, sync_every: int) -> BackgroundWriter:
        return BackgroundWriter(self, next(self._numbers))

    def write(self, fd: int, data: bytes | memoryview) -> int:
        self._before_change("write")
        storage = self.storage
        storage.check_writable()
        if storage.free_bytes is not None and len(data) > self._reusable_bytes.pop(fd, 0):
            if not storage.free_bytes:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            data = data[: storage.free_bytes]
            storage.free_bytes -= len(data)
        self._open[fd].data += data
        return len(data)

    def _before_sync(self) -> None:
        while self.storage.is_hung:
            threads.block()
        self._before_change("sync")
        self.storage.check_writable()

    def sync(self, fd: int) -> None:
        self._before_sync()
        self._open[fd].durable_size = len(self._open[fd].data)

    def truncate(self, target: int | Path, size: int) -> None:
        file = self._open[target] if isinstance(target, int) else self._find(target)
        del file.data[size:]
        file.durable_size = min(file.durable_size, size)

    def close(self, fd: int) -> None:
        del self._open[fd]

    def rename(self, old: Path, new: Path) -> None:
        self._before_change("rename")
        file = self._find(old)
        if self.exists(new):
            file.durable_size = len(file.data)
        files = self.storage.change_names()
        files[str(new)] = files.pop(str(old))

    def link(self, existing: Path, new: Path) -> None:
        if not self.storage.has_hard_links:
            raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))
        self._before_change("link")
        self.storage.change_names()[str(new)] = self._find(existing)

    def remove(self, path: Path) -> None:
        if self.exists(path):
            del self.storage.change_names()[str(path)]

    def sync_directory(self, path: Path) -> None:
        self._before_sync()
        self.storage.sync_names()


class BackgroundWriter:
    """Stands in for the writer process."""

    start_us = 0
    is_process = True

    def __init__(self, disk: MemoryDisk, pid: int) -> None:
        self._disk, self.pid = disk, pid
        self._queued = bytearray()
        self._is_killed = False

    def take(self, fd: int) -> None:
        self._fd = fd

    def write(self, data: bytes) -> None:
        self._queued += data

    async def accepted(self) -> None:
        if self._is_killed:
            raise OSError("the process that writes it was killed")

    def has_failed(self) -> bool:
        return self._is_killed

    async def durable(self) -> None:
        await tasks.sleep(self._disk.storage.latency_ms / 1000)
        await self._disk.storage.wait_while_hung()
        await self.accepted()
        self._disk.write_all(self._fd, self._queued)
        self._disk.sync(self._fd)

    def kill(self) -> None:
        self._is_killed = True

    dismiss = kill


class NodesConf:
    """A test's access to a machine's nodes.conf. While `error` is set, the node's saves fail with it."""

    NAME = "nodes.conf"

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self.error: OSError | None = None

    def remove_one_reserve(self) -> None:
        """Make the second save on a full disk fail."""
        del self._storage.files[f"{self.NAME}.2.reserve"]

    def load(self) -> SavedConfig:
        return parse_config(bytes(self._storage.files[self.NAME].data))

    def save(self, saved: SavedConfig, *, fsync: bool) -> None:
        data = bytearray(format_config(saved))
        self._storage.change_names()[self.NAME] = File(data, len(data))
        if fsync:
            self._storage.sync_names()


class FaultyNodesFile(NodesFile):
    def __init__(self, conf: NodesConf, disk: MemoryDisk) -> None:
        super().__init__(Path(conf.NAME), disk)
        self._conf = conf

    def save(self, saved: SavedConfig, *, fsync: bool) -> None:
        if self._conf.error is not None:
            raise self._conf.error
        super().save(saved, fsync=fsync)

    def _lock(self, fd: int) -> None:
        """A machine runs one process at a time."""
