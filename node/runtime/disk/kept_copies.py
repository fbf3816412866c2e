"""Writes the copies that a node keeps aside. `node/server/replication/last_copy.py` says when.

A copy is an RDB file of a dataset that is about to be deleted, but may have writes that exist nowhere else.
Either a full sync will replace it, and `request.relation` says how the primary's data differs. Or that is
None, and the node's shard was drained while this node was down, or a migration has left `request.slots` here.

A copy gets its name only when it is complete. The node never replaces or deletes one.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from shoal.cluster.slot_sets import slots_of
from shoal.cluster.state.history import Kind, error_tags
from shoal.node.dataset.copies import CopyJob
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config
from shoal.node.server.replication.auxiliary_fields import basic_fields
from shoal.node.server.replication.provenance import provenance_fields
from shoal.node.server.server import Server
from shoal.node.server.state.effects import KeepDataset, Need

NO_PLACE = (errno.EEXIST, errno.EROFS, errno.EACCES, errno.EPERM)
"""The errors that are no fault of the disk: all names are taken, or the node may not write there."""

DRAINED = "This node's shard was drained in its absence."
MIGRATED = "This node may have missed the end of a slot migration."
UNTIL_FIXED = "until you make room, remove old copies or set replica-kept-copies to 0."


def kept_path(config: Config, number: int) -> Path:
    return Path(config.dir) / f"{config.dbfilename}.kept-{number}"


def how_to_restore(path: Path) -> str:
    return (
        f"To bring them back, run: shoal restore <primary's address> {path}."
        " Keys that were deleted since come back too. Delete the file when you no longer need it."
    )


def _describe(request: KeepDataset, keys: int) -> str:
    return f"{keys} keys" if request.slots is None else f"{keys} migrated keys"


class KeptCopies:
    """Performs the effect `KeepDataset`."""

    def __init__(
        self,
        server: Server,
        log: Log,
        disk: Disk,
        start_task: Callable[[Callable[[], Awaitable[None]]], None],
    ) -> None:
        self._server = server
        self._log = log
        self._disk = disk
        self._start_task = start_task
        self._state = server.replication.last_copy

    @property
    def _paths(self) -> list[Path]:
        config = self._server.config
        return [kept_path(config, number) for number in range(1, config.replica_kept_copies + 1)]

    def find(self) -> None:
        """Look for copies, such as those of earlier runs."""
        with suppress(OSError):
            self._state.files = [str(path) for path in self._paths if self._disk.exists(path)]

    def tick(self) -> None:
        """Notice that an operator has removed a copy, and report one that was made before the load."""
        if self._state.files or self._state.unreported_copy:
            self.find()
        if self._state.unreported_copy and self._server.cluster is not None:
            text = "has loaded its AOF, and kept the snapshot that was put into its folder in"
            self._server.context.record(Kind.REPLICATION, f"{text} {self._state.unreported_copy}")
            self._state.unreported_copy = ""

    def begin(self, request: KeepDataset) -> None:
        """Take the snapshot now, and write it in the background."""
        slots = None if request.slots is None else list(slots_of(request.slots))
        keys = self._count_keys(slots)
        try:
            path = self._free_path(request.need)
            file = self._open(slots)
        except OSError as error:
            self._failed(request, keys, error)
        else:
            self._start_task(lambda: self._write(request, keys, file, path))

    def _count_keys(self, slots: list[int] | None) -> int:
        keyspace = self._server.keyspace
        if slots is None:
            return len(keyspace)
        return sum(sum(map(database.count_belonging, slots)) for database in keyspace.databases if database)

    def _free_path(self, need: Need) -> Path:
        """Return the first name for a copy that is not taken. Raises OSError if none is left for it."""
        self.find()
        free = [path for path in self._paths if not self._disk.exists(path)]
        reserved = 1 if need is Need.BEST_EFFORT else 0
        if len(free) <= reserved:
            raise OSError(errno.EEXIST, f"it has {len(self._paths) - len(free)} copies already")
        return free[0]

    def _open(self, slots: list[int] | None) -> SnapshotFile:
        """Take a snapshot of the dataset or of some slots, and start its file's writer. Raises OSError."""
        server = self._server
        config = server.config
        temporary = Path(config.dir) / f"{config.dbfilename}.kept-temp"
        self._disk.discard(temporary)  # the writer of a killed node may still have it open
        fields = basic_fields(server.keyspace) | provenance_fields(server.context, server.replication.history)
        file = SnapshotFile(
            SnapshotEncoder.rdb(
                server.keyspace,
                fields,
                checksum=config.rdbchecksum,
                compress=config.rdbcompression,
                slots=slots,
                with_functions=slots is None,
            ),
            self._disk,
            lambda writer_pid: temporary,
            incremental_fsync=config.rdb_save_incremental_fsync,
        )
        server.keyspace.copies.add(file, CopyJob.SAVE)  # so eviction ignores its memory
        return file

    async def _write(self, request: KeepDataset, keys: int, file: SnapshotFile, path: Path) -> None:
        """Write the snapshot, give it its final name durably, and report the result."""
        try:
            await file.write(self._server.config)
            file.rename(path)
            await self._disk.sync_directory_in_background(path.parent)
        except OSError as error:
            self._failed(request, keys, error)
        else:
            self._succeeded(request, keys, path)
        finally:
            file.abandon()  # does nothing after the rename

    def _succeeded(self, request: KeepDataset, keys: int, path: Path) -> None:
        """Tell the operator where the copy is, and let the full sync or the deletion go ahead."""
        self.find()
        if request.slots is not None:
            cause = f"{MIGRATED} It has {keys} possibly incomplete or outdated keys of those slots"
            occasion = "it deletes them. Restore them only if their owner lacks them"
        elif request.relation is None:
            cause = f"{DRAINED} It has {keys} keys"
            occasion = "it deletes them"
        else:
            cause = f"The primary's data is {request.relation} this replica's {keys} keys"
            occasion = "a full sync"
        if self._state.has_placed_data:
            cause += ", from a snapshot that was put into its folder"
            occasion += ". They are from a snapshot that was put into its folder"
        self._log.warning(
            f"{cause}, which may be the last copy. They are kept in {path}. {how_to_restore(path)}"
        )
        event = f"has kept its {_describe(request, keys)} in {path} before {occasion}"
        self._server.context.record(Kind.REPLICATION, event)
        self._server.replication.end_keeping(may_go_on=True)

    def _failed(self, request: KeepDataset, keys: int, error: OSError) -> None:
        """Report why there is no copy. The keys may go only if it was optional and had no place."""
        folder = self._server.config.dir
        reason = f"cannot keep its {_describe(request, keys)} aside in {folder}: {error.strerror or error}"
        has_no_place = error.errno in NO_PLACE
        may_go_on = request.need is Need.BEST_EFFORT or (request.need is Need.OPTIONAL and has_no_place)
        if request.relation is None:
            cause = f"{DRAINED if request.slots is None else MIGRATED} It"
            ending = f" {UNTIL_FIXED}" if request.slots is None else "."  # a takeover does not try again
            outcome = "It deletes them." if may_go_on else f"It does not delete them{ending}"
        else:
            cause = f"The primary's data is {request.relation} this replica's, which"
            outcome = "The full sync deletes them." if may_go_on else f"It does not sync {UNTIL_FIXED}"
        self._log.warning(f"{cause} {reason}. {outcome}")
        kind = Kind.REPLICATION if has_no_place else Kind.DISK
        self._server.context.record(kind, reason, tags=error_tags(reason))
        self._server.replication.end_keeping(may_go_on=may_go_on)
