"""Writes the copies that a node keeps aside. `node/server/replication/last_copy.py` says when.

A copy is an RDB file of keys that are about to be deleted, but may exist nowhere else: the dataset that a
full sync will replace, or some slots that the node does not serve. Its header says which slots, and why.

A copy gets its name only when it is complete. The node never replaces or deletes one.
"""

from __future__ import annotations

import errno
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from shoal.cluster.slot_sets import ALL_SLOTS, slots_of
from shoal.cluster.state.history import Kind, error_tags
from shoal.node.dataset.algorithms.numbers import parse_integer
from shoal.node.dataset.copies import CopyJob
from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_reader import Auxiliary, RdbReader
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.persistence.unserved_slots import KEPT_FIELD, Keeping, format_kept, parse_kept
from shoal.node.replication.ancestry import parse_segments
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config
from shoal.node.server.replication.auxiliary_fields import basic_fields
from shoal.node.server.replication.last_copy import KeptFile
from shoal.node.server.replication.positions import ANCESTRY
from shoal.node.server.replication.provenance import provenance_fields
from shoal.node.server.server import Server
from shoal.node.server.state.effects import KeepDataset, Need

NO_PLACE = (errno.EEXIST, errno.EROFS, errno.EACCES, errno.EPERM)
"""The errors that are no fault of the disk: all names are taken, or the node may not write there."""

HEADER_CHUNK_BYTES = 4096
UNTIL_FIXED = "until you make room, remove old copies or set replica-kept-copies to 0."


def kept_path(config: Config, number: int) -> Path:
    return Path(config.dir) / f"{config.dbfilename}.kept-{number}"


def how_to_restore(path: Path) -> str:
    return (
        f"To bring them back, run: shoal restore <primary's address> {path}."
        " Keys that were deleted since come back too. Delete the file when you no longer need it."
    )


def _read_description(disk: Disk, path: Path) -> KeptFile:
    """Describe a copy from its header, as far as that is readable."""
    fields: dict[bytes, bytes] = {}
    reader = RdbReader(verify_checksum=False)
    with suppress(OSError, RdbError), disk.open_to_read(path) as file:
        while chunk := file.read(HEADER_CHUNK_BYTES):
            events = list(reader.feed(chunk))
            fields |= {event.name: event.value for event in events if isinstance(event, Auxiliary)}
            if not all(isinstance(event, Auxiliary) for event in events):
                break
    cause, slots = parse_kept(fields)
    unix_seconds = parse_integer(fields.get(b"ctime", b"")) or 0
    if cause is Keeping.PENDING:  # a data file that was kept as it is
        return KeptFile(str(path), unix_seconds, None, 0)
    return KeptFile(str(path), unix_seconds, cause, slots, parse_segments(fields.get(ANCESTRY, b"")))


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
        known = {file.path: file for file in self._state.files}
        with suppress(OSError):
            paths = filter(self._disk.exists, self._paths)
            self._state.files = [
                known.get(str(path)) or _read_description(self._disk, path) for path in paths
            ]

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
            file = self._open(request, slots)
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

    def _open(self, request: KeepDataset, slots: list[int] | None) -> SnapshotFile:
        """Take a snapshot of the dataset or of some slots, and start its file's writer. Raises OSError."""
        server = self._server
        config = server.config
        temporary = Path(config.dir) / f"{config.dbfilename}.kept-temp"
        self._disk.discard(temporary)  # the writer of a killed node may still have it open
        kept = server.keyspace.slots_with_keys(ALL_SLOTS) if request.slots is None else request.slots
        fields = basic_fields(server.keyspace) | {KEPT_FIELD: format_kept(request.cause, kept)}
        fields |= provenance_fields(server.context, server.replication.history)
        file = SnapshotFile(
            SnapshotEncoder.rdb(
                server.keyspace,
                fields,
                checksum=config.rdbchecksum,
                compress=config.rdbcompression,
                slots=slots,
                with_functions=slots is None,
                partial=request.partial,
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
            if file.encoder.keys_written:
                file.rename(path)
                await self._disk.sync_directory_in_background(path.parent)
        except OSError as error:
            self._failed(request, keys, error)
        else:
            if file.encoder.keys_written:
                self._report(request, file.encoder.keys_written, path)
            if left_out := keys - file.encoder.keys_written:
                self._log.warning(
                    f"Not keeping {left_out} keys of an unfinished import, which may be truncated."
                )
            self._server.replication.end_keeping(may_go_on=True)
        finally:
            file.abandon()  # does nothing after the rename

    def _report(self, request: KeepDataset, keys: int, path: Path) -> None:
        """Tell the operator where the copy is."""
        self.find()
        if request.cause is Keeping.FULL_SYNC:
            cause = f"The primary's data is {request.relation} this replica's {keys} keys"
            occasion = "a full sync"
        else:
            cause = f"This node has {keys} keys of slots that it does not serve"
            occasion = "it deletes them, because it does not serve their slots"
        if self._state.has_placed_data:
            cause += ", from a snapshot that was put into its folder"
            occasion += ". They are from a snapshot that was put into its folder"
        self._log.warning(
            f"{cause}, which may be the last copy. They are kept in {path}. {how_to_restore(path)}"
        )
        event = f"has kept its {keys} keys in {path} before {occasion}"
        self._server.context.record(Kind.REPLICATION, event)

    def _failed(self, request: KeepDataset, keys: int, error: OSError) -> None:
        """Report why there is no copy. The keys may go only if it was optional and had no place."""
        folder = self._server.config.dir
        reason = f"cannot keep its {keys} keys aside in {folder}: {error.strerror or error}"
        has_no_place = error.errno in NO_PLACE
        may_go_on = request.need is Need.BEST_EFFORT or (request.need is Need.OPTIONAL and has_no_place)
        if request.cause is not Keeping.FULL_SYNC:
            cause = "This node has keys of slots that it does not serve, and"
            outcome = "It deletes them." if may_go_on else f"They stay unreadable {UNTIL_FIXED}"
        else:
            cause = f"The primary's data is {request.relation} this replica's, which"
            outcome = "The full sync deletes them." if may_go_on else f"It does not sync {UNTIL_FIXED}"
        self._log.warning(f"{cause} {reason}. {outcome}")
        kind = Kind.REPLICATION if has_no_place else Kind.DISK
        self._server.context.record(kind, reason, tags=error_tags(reason))
        self._server.replication.end_keeping(may_go_on=may_go_on)
