"""The replica's side of a full sync: loads the primary's snapshot, then swaps it in."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.cluster.effects import Level
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.server.persistence.aof_state import AofState
from shoal.node.server.persistence.rdb_state import RdbState, save_soon
from shoal.node.server.replication.last_copy import LastCopy
from shoal.node.server.replication.lost_writes import Snapshot
from shoal.node.server.replication.positions import Positions
from shoal.node.server.replication.psync_server import PsyncServer
from shoal.node.server.state.arbiter import DatasetJob
from shoal.node.server.state.context import ServerContext
from shoal.node.server.state.effects import (
    RestartAof,
)
from shoal.node.server.writes.replication_stream import ReplicationStream


class FullSyncReceiver:
    """Receives one snapshot, taken at `offset` of `replid`. Call `feed`, then `install` or `close`.

    The snapshot loads into a separate keyspace. If the primary dies halfway, this node still has its old
    dataset, so a failover to it loses the last writes instead of nearly everything.
    """

    def __init__(
        self,
        replid: str,
        offset: int,
        *,
        context: ServerContext,
        stream: ReplicationStream,
        psync_server: PsyncServer,
        rdb: RdbState,
        aof: AofState,
        last_copy: LastCopy,
        positions: Positions,
        on_full_sync: Callable[[Mapping[bytes, bytes]], None],
        drop_link: Callable[[str], None],
    ) -> None:
        self._replid = replid
        self._offset = offset
        self._context = context
        self._stream = stream
        self._psync_server = psync_server
        self._rdb = rdb
        self._aof = aof
        self._on_full_sync = on_full_sync
        self._drop_link = drop_link
        self._last_copy = last_copy
        self._positions = positions
        self._keyspace = context.keyspace.empty_copy()
        self.loader = RdbLoader(self._keyspace, keep_expired=True, verify_checksum=context.config.rdbchecksum)
        self.received = 0

    def feed(self, data: bytes) -> None:
        """Load the next bytes. Raises RdbError."""
        if not self.received:
            self._context.log(Level.NOTICE, "MASTER <-> REPLICA sync: Loading DB in memory")
            self._close_gates()
        self._rdb.count_loaded(len(data))
        self.received += len(data)
        self.loader.feed(data)

    def _close_gates(self) -> None:
        """Restrict clients during the load, but only with `repl-diskless-load swapdb`.

        With it, the old dataset is served only if it has the same replication ID, and the role cannot change.
        Otherwise clients get LOADING. The gates are the checks that each command passes.
        """
        gates = self._context.gates
        if self._context.config.repl_diskless_load != "swapdb":
            return
        if self._replid == self._stream.history.replid:
            gates.async_loading = True
        else:
            self._context.arbiter.begin(DatasetJob.RECEIVE, self._abort)
            self._rdb.begin_loading()

    def _abort(self) -> None:
        """Give up a sync that blocks clients. The old dataset is whole, and may have unsaved writes."""
        self._drop_link("Aborting the full sync because of the shutdown")

    @property
    def _snapshot(self) -> Snapshot:
        return Snapshot(self._replid, self._offset, self.loader.auxiliary)

    def must_wait(self) -> bool:
        """Whether the old dataset must be saved aside before `install`. If so, this starts that save.

        That is so if the snapshot is of an unrelated or older dataset, and ours may be the last copy.
        """
        return self.loader.reader.finished and self._last_copy.holds_back(self._snapshot, len(self._keyspace))

    def install(self) -> int:
        """Replace the dataset and its history in one step. Raises RdbError if the snapshot is incomplete.

        Returns the database in which the replication stream continues.
        """
        context = self._context
        auxiliary = self.loader.auxiliary
        if not self.loader.reader.finished:
            raise RdbError("it ends too early")
        database = auxiliary.get(b"repl-stream-db", b"")
        index = int(database) if database.isdigit() else 0
        if index >= len(context.keyspace.databases):
            raise RdbError(f"the primary writes to database {index}, which this server lacks")
        self._open_gates()
        self._last_copy.report_loss(self._snapshot)  # logs the writes that only the old dataset has
        # Our own replicas have the old dataset, and must sync again.
        self._psync_server.disconnect_replicas()
        must_save = self._must_save()
        context.keyspace.adopt(self._keyspace)
        self._keyspace.close()
        self._aof.synced_offset = 0  # it belongs to the old history, even if the AOF is off now
        if context.config.appendonly:
            self._aof.suspend()
            context.effects.append(RestartAof())
        self._stream.history.adopt(self._replid, self._offset)
        self._stream.keep_backlog()  # `adopt` has freed it, and our replicas, or a promotion, will need one
        self._positions.copied(auxiliary)  # takes the list of the dataset's earlier replication IDs
        self._update_files(must_save=must_save)
        for text in self.loader.warnings:
            context.log(Level.WARNING, text)
        # The server takes the state that belongs to no key, such as slot migrations and unreceived pops.
        self._on_full_sync(auxiliary)
        return index

    def _must_save(self) -> bool:
        """Whether the files need the sync. They do not on a new node that gets an empty dataset.

        Call this before the datasets are swapped.
        """
        had_data = self._rdb.keys_loaded or self._context.keyspace.changes
        return bool(had_data or len(self._keyspace) or self._keyspace.functions)

    def _update_files(self, *, must_save: bool) -> None:
        """Bring the new dataset to the RDB file, if that is what a restart would load.

        The primary's snapshot is loaded in memory, whereas Redis first makes it the RDB file. The next save
        point may be an hour away, and a crash before it would bring back the old dataset, or none.
        """
        if must_save:
            self._rdb.changes_synced = self._context.keyspace.changes
            save_soon(self._context, self._rdb)
        else:
            self._positions.in_snapshot = self._positions.segments()

    def close(self) -> None:
        """Discard what has been loaded."""
        self._keyspace.close()
        self._open_gates()

    def _open_gates(self) -> None:
        """Lift the restrictions of `_close_gates`."""
        self._context.gates.async_loading = False
        if self._context.arbiter.is_running(DatasetJob.RECEIVE):
            self._context.arbiter.end(DatasetJob.RECEIVE)
            self._rdb.end_loading()
