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
from shoal.support.text_files import NotText, text_of

RESERVE_BYTES = 64 * 1024
"""The minimum size of the reserve file. In a large cluster, it is twice the size of nodes.conf."""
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

    A full disk would keep every node on it from voting and from taking over. So a second file reserves space.
    When the disk is full, the new state overwrites the reserve, which is then renamed. That frees space for
    the next reserve.
    """

    def __init__(self, path: Path, disk: Disk, *, tls_cluster: bool = False) -> None:
        self.path = path
        self._tls_cluster = tls_cluster
        self._disk = disk
        self._locked_fd = -1
        self._reserve = path.with_name(f"{path.name}.reserve")
        self._reserved = 0
        self._is_durable = True

    def load(self, warn: Callable[[str], None] = lambda _: None) -> SavedConfig | None:
        """Lock the file and read it; None if it is new or empty. Raises NodesFileError."""
        self._locked_fd = self._disk.open_to_append(self.path)
        self._lock(self._locked_fd)
        data = self._disk.read(self.path)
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
        self._reserve_space(len(data))
        return saved

    def save(self, saved: SavedConfig, *, fsync: bool) -> None:
        """Replace the file atomically, and durably if `fsync` is set."""
        self._disk.check_responsive()
        data = format_config(saved, tls_cluster=self._tls_cluster)
        temporary = self.path.with_name(f"{self.path.name}.tmp-{os.getpid()}")
        try:
            self._replace(self._disk.create(temporary), temporary, data, fsync=fsync)
        except OSError as error:
            if error.errno not in FULL or not self._use_reserve(data, fsync=fsync):
                raise
        if fsync:
            self._disk.sync_directory_with_timeout(self.path.parent)
        self._is_durable = fsync
        if 2 * len(data) > self._reserved:
            self._reserve_space(len(data))

    def sync_later(self) -> Callable[[], None] | None:
        """Return a function that fsyncs the last save from any thread, if needed. Raises OSError."""
        if self._is_durable:
            return None
        fd, self._is_durable = self._disk.duplicate(self._locked_fd), True

        def sync() -> None:
            try:
                self._disk.sync(fd)
                self._disk.sync_directory(self.path.parent)
            except OSError:
                self._is_durable = False  # retry before the next data is saved
                raise
            finally:
                self._disk.close(fd)

        return sync

    def _replace(self, fd: int, new: Path, data: bytes, *, fsync: bool) -> None:
        self._disk.write_and_rename(fd, new, self.path, [data], fsync=fsync, prepare=self._lock)
        self._disk.close(self._locked_fd)
        self._locked_fd = fd

    def _use_reserve(self, data: bytes, *, fsync: bool) -> bool:
        """Save into the reserve file. Returns False on failure."""
        if len(data) > self._reserved:
            return False
        self._reserved = 0
        try:
            self._disk.truncate(self._reserve, len(data))
            self._replace(self._disk.open_to_overwrite(self._reserve), self._reserve, data, fsync=fsync)
        except OSError:
            return False
        return True

    def _reserve_space(self, size: int) -> None:
        """Create a reserve for a file of this size, if the disk has space."""
        wanted = max(RESERVE_BYTES, 2 * size)
        try:
            if not self._disk.exists(self._reserve) or self._disk.size(self._reserve) < wanted:
                fd = self._disk.create(self._reserve)
                try:
                    self._disk.write_all(fd, bytes(wanted))
                finally:
                    self._disk.close(fd)
        except OSError:
            self._disk.discard(self._reserve)
        else:
            self._reserved = wanted

    def _lock(self, fd: int) -> None:
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise NodesFileError(
                f"{self.path}: the cluster state file is in use by another node; "
                "give each node its own file with cluster-config-file"
            ) from None
