"""A node's disk. It holds one file, can fill up, and loses unsynced data in a power failure."""

from __future__ import annotations

from collections.abc import Callable
from errno import ENOSPC

from shoal.cluster.config_file import format_config, parse_config
from shoal.cluster.view import SavedConfig


class Disk:
    """nodes.conf as real bytes. Writing replaces the file as a whole; syncing makes it survive power loss."""

    path = "nodes.conf"

    def __init__(self) -> None:
        self.durable: bytes | None = None
        self.written: bytes | None = None
        self.is_full = False

    def save(self, config: SavedConfig, *, fsync: bool) -> None:
        """Like `NodesFile.save`. Raises OSError if the disk is full."""
        if self.is_full:
            raise OSError(ENOSPC, "No space left on device")
        self.written = format_config(config)
        if fsync:
            self.durable = self.written

    def sync_later(self) -> Callable[[], None] | None:
        """Like `NodesFile.sync_later`."""
        return None if self.durable == self.written else self._sync

    def _sync(self) -> None:
        self.durable = self.written

    def crash(self, *, power_lost: bool) -> None:
        """Unsynced data survives a killed process, but not a power failure."""
        if power_lost:
            self.written = self.durable
        self.durable = self.written

    def read(self) -> SavedConfig | None:
        return None if self.written is None else parse_config(self.written)
