"""A node's files in memory, in their real formats. A power failure loses what was not fsynced."""

from __future__ import annotations

from collections.abc import Callable

from shoal.cluster.config_file import format_config, parse_config
from shoal.cluster.view import SavedConfig
from shoal.node.persistence.aof_reader import AofReader
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.server.persistence.aof_state import AofMode
from shoal.node.server.persistence.replay_cursor import ReplayCursor
from shoal.node.server.server import Server


class NodesConf:
    """Has the interface of `NodesFile`."""

    path = "nodes.conf"

    def __init__(self) -> None:
        self._written: SavedConfig | None = None
        self._durable: SavedConfig | None = None
        self.error: OSError | None = None

    def load(self) -> SavedConfig | None:
        return None if self._written is None else parse_config(format_config(self._written))

    def save(self, saved: SavedConfig, *, fsync: bool) -> None:
        if self.error is not None:
            raise self.error
        self._written = saved
        if fsync:
            self._sync()

    def sync_later(self) -> Callable[[], None]:
        return self._sync

    def _sync(self) -> None:
        self._durable = self._written

    def lose_power(self) -> None:
        self._written = self._durable


class AppendOnlyFile:
    """A base in RDB format, and the commands that follow it."""

    def __init__(self) -> None:
        self.base = b""
        self.commands = bytearray()
        self._durable_size = 0

    def load(self, server: Server) -> None:
        server.begin_loading()
        RdbLoader(server.keyspace, keep_expired=True).feed(self.base)
        cursor = ReplayCursor(server.context, server.replay, lambda errors: None)
        for argv, end in AofReader().feed(bytes(self.commands)):
            errors = cursor.run(argv, end)
            assert not errors, (argv, errors)
        server.end_loading()
        server.aof.record(AofMode.ON, recording=True)

    def append(self, server: Server, data: bytes) -> None:
        self.commands += data
        server.aof.appended += len(data)

    def sync(self, server: Server) -> None:
        self._durable_size = len(self.commands)
        server.aof.mark_synced(server.aof.appended, server.replication.history.offset)

    def rewrite(self, server: Server) -> None:
        self.base = b"".join(SnapshotEncoder.rdb(server.keyspace, {}).slices(1 << 20))
        self.commands.clear()
        server.aof.record(AofMode.ON, recording=True)
        self.sync(server)

    def lose_power(self) -> None:
        del self.commands[self._durable_size :]
