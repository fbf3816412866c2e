"""The file nodes.conf: locked for the life of the process, and replaced atomically."""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Callable
from pathlib import Path

from shoal.cluster.nodes_conf.config_file import NodesConfError, format_config, parse_config
from shoal.cluster.state.saved import SavedConfig
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.nodes_file_reserves import PADDING, Reserves, is_padded
from shoal.support.text_files import NotText, text_of

FULL = (errno.ENOSPC, errno.EDQUOT)
ADVICE = (
    "Correct the file or restore it from a backup. Or start as a new node: move this file and the data files "
    "away, join with `shoal add-node`, and remove the old node id with CLUSTER FORGET."
)


class NodesFileError(ValueError):
    """The file is locked or invalid, and was left unchanged. The message gives the details."""


class NodesFile:
    """The cluster state of one node on disk.

    Two nodes that shared a file would overwrite each other's promises, so it stays locked. A save locks the
    new file before the rename, so the name never refers to an unlocked file.
    """

    def __init__(self, path: Path, disk: Disk, *, tls_cluster: bool = False) -> None:
        self.path = path
        self._tls_cluster = tls_cluster
        self.disk = disk
        self._locked_fd = -1
        """The open descriptor of the current file, which holds the lock."""
        self._reserves = Reserves(path, disk)
        """Preallocated files, into which a save goes when the disk is full."""
        self._is_padded = False
        """Whether the current file is a former reserve, because the disk was full."""
        self._saves = 0
        self._durable_saves = 0
        """How many of them a power failure cannot undo."""

    @property
    def is_durable(self) -> bool:
        """Whether the last save has been fsynced."""
        return self._durable_saves == self._saves

    def load(self, warn: Callable[[str], None] = lambda _: None) -> SavedConfig | None:
        """Lock the file and read it; None if it is new or empty. Raises NodesFileError."""
        self._locked_fd = self.disk.open_to_append(self.path)
        self._lock(self._locked_fd)
        data = self.disk.read(self.path)
        try:
            text = text_of(data).encode("utf-8", "surrogateescape")
            saved = (
                parse_config(
                    text, tls_cluster=self._tls_cluster, warn=lambda what: warn(f"{self.path}: {what}")
                )
                if data
                else None
            )
        except NotText as error:
            raise NodesFileError(f"{self.path}: {error.strerror}. {ADVICE}") from None
        except NodesConfError as error:
            raise NodesFileError(f"{self.path}: {error}. {ADVICE}") from None
        self._is_padded = is_padded(data)
        if not self._is_padded:
            self._reserves.allocate(len(data))
        return saved

    def save(self, saved: SavedConfig, *, fsync: bool) -> None:
        """Replace the file atomically, and durably if `fsync` is set.

        On a full disk, the new contents go into a preallocated reserve file, always with an fsync.
        """
        self.disk.check_responsive()
        data = format_config(saved, tls_cluster=self._tls_cluster)
        temporary = self.path.with_name(f"{self.path.name}.tmp-{os.getpid()}")
        if self._is_padded:
            self._reserves.recycle_nodes_conf()  # a hard link keeps the old file as a reserve
        try:
            self._replace(self.disk.create(temporary), temporary, data, fsync=fsync)
        except OSError as error:
            reserve = self._reserves.take(len(data)) if error.errno in FULL else None
            if reserve is None:
                raise
            fsync = True  # or a power failure could bring back the reserve's old contents
            padded = data.ljust(self.disk.size(reserve), PADDING)
            self._replace(self.disk.open_to_overwrite(reserve), reserve, padded, fsync=fsync)
        self._saves += 1
        if fsync:
            self.disk.sync_directory_with_timeout(self.path.parent)
            self._durable_saves = self._saves
        if not self._is_padded:
            self._reserves.allocate(len(data))

    def sync_later(self) -> Callable[[], None] | None:
        """Return a function that fsyncs the last save from any thread, if needed. Raises OSError."""
        if self.is_durable:
            return None
        fd = self.disk.duplicate(self._locked_fd)
        saves = self._saves

        def sync() -> None:
            try:
                self.disk.sync(fd)
                self.disk.sync_directory(self.path.parent)
                self._durable_saves = max(self._durable_saves, saves)
            finally:
                self.disk.close(fd)

        return sync

    def _replace(self, fd: int, new: Path, data: bytes, *, fsync: bool) -> None:
        """Write `data` to the open file `new`, lock it and rename it to nodes.conf. Close the old file."""
        self.disk.write_and_rename(fd, new, self.path, [data], fsync=fsync, prepare=self._lock)
        if self._reserves.are_allocated:
            self.disk.close_in_background(self._locked_fd)
        else:  # the disk may be full, and the next save may need the old file or its space
            self.disk.close(self._locked_fd)
        self._locked_fd = fd
        self._is_padded = is_padded(data)

    def _lock(self, fd: int) -> None:
        """Lock the file exclusively, or raise NodesFileError if another node has it."""
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise NodesFileError(
                f"{self.path}: the cluster state file is in use by another node; "
                "give each node its own file with cluster-config-file"
            ) from None
