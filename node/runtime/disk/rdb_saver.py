"""Saves the dataset to the RDB file: for SAVE and BGSAVE, at save points and at shutdown."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from shoal.cluster.events import SnapshotSaved
from shoal.cluster.state.history import Kind, Tag, error_tags
from shoal.node.dataset.copies import CopyJob
from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.resp.replies import OK, CommandError, Reply, Status
from shoal.node.runtime.disk.file_writer import describe
from shoal.node.runtime.disk.placed_snapshot import is_own_file, next_save_ms, signature_fields
from shoal.node.runtime.disk.slices import SLICE_BYTES
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.runtime.process.oom_score import score_writer
from shoal.node.server.config.portability import data_hint
from shoal.node.server.replication.auxiliary_fields import basic_fields, snapshot_fields
from shoal.node.server.state.arbiter import SAVES, DatasetJob, Request
from shoal.node.server.state.copy_limit import CopyLimit

if TYPE_CHECKING:
    from shoal.node.replication.ancestry import Segment
    from shoal.node.runtime.disk.disk import Disk
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.server import Server
    from shoal.node.server.state.session import Session

SAVE_STARTED = Status(b"Background saving started")
GIVEN_UP = "ERR The snapshot was given up for a later one, or cancelled"
RETRY_AFTER_SECONDS = 5
"""How long a save point waits after a snapshot failed."""
FIRST_POLL_SECONDS = 0.001
LAST_POLL_SECONDS = 0.1


class RdbSaver:
    """Runs one save at a time: `begin` and then `run` in the background, or `save_now`.

    The file is replaced atomically. After a failure or crash, it holds the previous snapshot or the new one.
    `waiting` is always the client that is blocked until it gets the reply, if there is one.
    """

    def __init__(self, server: Server, log: Log, disk: Disk) -> None:
        self.server = server
        self.log = log
        self.disk = disk
        self._running: SnapshotFile | None = None
        """The background save in progress."""
        self._limit = CopyLimit(server.context, CopyJob.SAVE)
        self.target = self.path
        """The destination of the latest background save. CONFIG SET may have changed `path` since."""
        self._startup_path = self.path
        self._changes_at_start = 0
        self._ancestry_at_start: list[Segment] = []
        self._started_at = 0
        """When the latest background save began, in seconds of the steady clock."""
        self._taken_ms = 0
        """The same time as the cluster has it, in milliseconds."""
        self._save_ms = 0
        """The time in the signature of the latest save."""
        self._failed_at = 0
        """When the last save failed, in seconds of the steady clock."""

    @property
    def path(self) -> Path:
        return Path(self.server.config.dir) / self.server.config.dbfilename

    def begin(self, waiting: Session | None, *, is_last: bool = False) -> SnapshotFile | None:
        """Take a snapshot for `run` to write. On failure, reply to `waiting` and return None.

        The final save at shutdown (`is_last`) names its temporary file after the node's pid, not the
        writer's, as in Redis, where that save has no child process.
        """
        server = self.server
        server.statistics.snapshots_begun += 1  # `total_forks` in INFO
        self.target = self.path
        self._changes_at_start = server.keyspace.changes
        self._ancestry_at_start = server.replication.positions.segments()
        self._started_at = self.disk.system.steady_ms() // 1000
        self._taken_ms = server.keyspace.steady_ms
        is_incidental = server.rdb.is_next_incidental and waiting is None and not is_last
        server.rdb.is_next_incidental = False
        try:
            self._running = SnapshotFile(
                self._encoder(snapshot_fields(server.context, server.replication.stream), is_incidental),
                self.disk,
                lambda writer_pid: self._temporary(os.getpid() if is_last else writer_pid),
                incremental_fsync=server.config.rdb_save_incremental_fsync,
            )
        except OSError as error:
            self._failed(error)
            self._reply(waiting, CommandError(f"ERR {error}"))
            return None
        server.arbiter.begin(DatasetJob.FINAL_SAVE if is_last else DatasetJob.SAVE, self.abort)
        server.keyspace.copies.add(self._running, CopyJob.SAVE)  # so eviction ignores its memory
        self._limit = CopyLimit(server.context, CopyJob.SAVE)
        writer = self._running.writer
        if writer.is_process:
            score_writer(server, writer.pid, self.log)  # for `oom-score-adj`
        server.statistics.last_writer_start_us = writer.start_us
        self.log.notice(f"Background saving started by {describe(writer)}")
        self._log_portability()
        self._tell_cluster()
        return self._running

    def begin_for(self, waiting: Session | None) -> SnapshotFile | None:
        """`begin` for a background save, whose client gets its reply now."""
        save = self.begin(waiting)
        if save is not None:
            self._reply(waiting, SAVE_STARTED)
        return save

    def _log_portability(self) -> None:
        """Log a hint if the data has values that other servers cannot load."""
        if hint := data_hint(self.server.keyspace):
            self.log.notice(hint)

    async def run(self, save: SnapshotFile, waiting: Session | None) -> bool:
        """Write the snapshot and reply to `waiting`. Returns False if it failed or was aborted."""
        reply: Reply = CommandError(GIVEN_UP)
        try:
            await save.write(self.server.config)
            # The file lacks the keys that have migrated. nodes.conf, which says where to, goes first.
            await self.disk.sync_nodes_file_in_background()
            # Each wait may have let `abort` end this save.
            if self._running is save:
                save.rename(self.target)
                await self.disk.sync_directory_in_background(self.target.parent)
            if self._running is save:
                self._record_file(self.target, self._ancestry_at_start)
                await self._await_announcement(save)
            if self._running is save:
                reply = OK
                self._end()
                self._succeeded(self._changes_at_start, save.encoder.copied, self._started_at)
                self.log.notice("Background saving terminated with success")
        except OSError as error:
            if self._running is save:
                self._end()
                reply = CommandError(f"ERR {error}")
                self._failed(error)
        finally:
            if self._running is save:
                self.abort()
        self._reply(waiting, reply)
        return reply is OK

    async def _await_announcement(self, save: SnapshotFile) -> None:
        """Wait until a fast failover would keep the writes of this snapshot."""
        cluster = self.server.cluster
        system = self.disk.system
        pause_seconds = FIRST_POLL_SECONDS
        while cluster is not None and self._running is save:
            if cluster.machine.is_snapshot_known(self._taken_ms, system.steady_ms()):
                return
            await system.sleep(pause_seconds)
            pause_seconds = min(2 * pause_seconds, LAST_POLL_SECONDS)

    def _reply(self, waiting: Session | None, reply: Reply) -> None:
        if waiting is not None:
            self.server.blocked.end_wait(waiting, reply)

    def tick(self) -> None:
        """Fail the running save if its snapshot holds too much memory, or else ask for one that is due."""
        if self._running is not None:
            self._running.enforce(self._limit)
        elif self._is_due():
            self.server.arbiter.ask(Request(DatasetJob.SCHEDULED_SAVE))

    def forget_changes(self) -> None:
        """Let the running save cover no change, because a load has restarted `Keyspace.changes` at 0."""
        self._changes_at_start = 0

    def is_writing(self, save: SnapshotFile | None) -> bool:
        return save is not None and self._running is save

    def abort(self) -> None:
        """Abort the background save, if there is one."""
        if self._running is not None:
            self._running.is_aborted = True
            self._running.abandon()
            self._end()

    def _end(self) -> None:
        """Record that the background save is over, whatever its result."""
        self.server.arbiter.end(*SAVES)
        self._running = None

    def discard_if_incidental(self) -> None:
        """At a clean stop of a cluster node, delete a file that nobody has asked for, unless it is current.

        A cache would otherwise start with values of any age (see placed_snapshot.py).
        """
        server = self.server
        has_persistence = server.config.save or server.config.appendonly
        is_stale = server.rdb.is_incidental and not (has_persistence or server.rdb.has_current_snapshot)
        if not is_stale or server.cluster is None or self._running is not None:
            return
        path = self._startup_path
        if is_own_file(server, self.disk, path):  # or an operator has put a backup there
            self.log.notice(
                f"Deleting {path}, which this node without persistence has saved for replication."
            )
            self.disk.discard(path)

    def replace(self, *, is_flushed: bool = True) -> bool:
        """After FLUSHALL, make sure that no snapshot brings the old keys back. Returns False on failure.

        This aborts the running save. With save points, it also replaces the file, or schedules that if
        another job is in the way. Until then the file has no keys if `is_flushed`, and otherwise stays.
        """
        arbiter = self.server.arbiter
        arbiter.make_way(DatasetJob.BLOCKING_SAVE)
        if not self.server.config.save:
            return True
        if arbiter.may_start(DatasetJob.BLOCKING_SAVE):
            return self.save_now()
        arbiter.schedule(DatasetJob.SCHEDULED_SAVE)
        return not is_flushed or self._save_without_keys()

    def _save_without_keys(self) -> bool:
        """Save what FLUSHALL has left. Returns False on failure.

        Later writes are missing, so the file gets no replication offset, and no change counts as saved.
        """
        keyspace = self.server.keyspace
        encoder = SnapshotEncoder.rdb(
            keyspace, self._signed({}), checksum=self.server.config.rdbchecksum, with_keys=False
        )
        return self._write_now(encoder, ancestry=[])

    def save_now(self) -> bool:
        """Save while blocking the node. Returns False on failure."""
        server = self.server
        server.arbiter.make_way(DatasetJob.BLOCKING_SAVE)
        started_at = self.disk.system.steady_ms() // 1000
        changes = server.keyspace.changes
        auxiliary = snapshot_fields(server.context, server.replication.stream)
        self._log_portability()
        encoder = self._encoder(auxiliary)
        if not self._write_now(encoder, server.replication.positions.segments()):
            return False
        self._succeeded(changes, encoder.copied, started_at)
        self._tell_cluster()
        return True

    def _write_now(self, encoder: SnapshotEncoder, ancestry: list[Segment]) -> bool:
        """Replace the file while blocking the node. Returns False on failure, which it records."""
        self.disk.sync_nodes_file()
        try:
            self.disk.replace(self.path, encoder.slices(SLICE_BYTES), temporary=self._temporary(os.getpid()))
        except OSError as error:
            self._failed(error)
            return False
        finally:
            encoder.stop()
        self._record_file(self.path, ancestry)
        return True

    def _signed(self, auxiliary: dict[bytes, bytes], is_incidental: bool = False) -> dict[bytes, bytes]:
        """Return the fields with a new signature near their start (see placed_snapshot.py)."""
        self._save_ms = next_save_ms(self.server)
        self.server.rdb.is_incidental = is_incidental
        return basic_fields(self.server.keyspace) | signature_fields(self.server, self._save_ms) | auxiliary

    def _record_file(self, path: Path, ancestry: list[Segment]) -> None:
        """Note what a restart would load, unless CONFIG SET has sent the save elsewhere, as for a backup."""
        if self.server.cluster is not None and path == self._startup_path:
            self.server.replication.positions.in_snapshot = ancestry
            self.server.cluster.step(SnapshotSaved(self._save_ms))

    def _tell_cluster(self) -> None:
        """Let the replicas know that our files will reach the current replication offset.

        If this process dies, a replica that is behind that offset lets it restart, and does not take over
        early.
        """
        if self.server.cluster is not None:
            self.server.cluster.snapshot_taken()

    def _encoder(self, auxiliary: dict[bytes, bytes], is_incidental: bool = False) -> SnapshotEncoder:
        keyspace = self.server.keyspace
        config = self.server.config
        fields = self._signed(auxiliary, is_incidental)
        return SnapshotEncoder.rdb(
            keyspace, fields, checksum=config.rdbchecksum, compress=config.rdbcompression
        )

    def _temporary(self, pid: int) -> Path:
        return self.path.with_name(f"temp-{pid}.rdb")

    def _succeeded(self, changes: int, copied: int, started_at: int) -> None:
        """Record a successful save.

        `changes` is `Keyspace.changes` at its start. `copied` is the size in bytes of the keys that were
        written early, because a command was about to change them.
        """
        state = self.server.rdb
        state.last_save_time = self.disk.system.unix_ms() // 1000
        state.saved_at = self.disk.system.steady_ms() // 1000
        self.server.gates.last_save_ok = True
        state.last_save_seconds = state.saved_at - started_at
        state.changes_saved = changes
        state.is_older_than_load = False  # the file now has what was loaded from the AOF
        state.last_save_copied = copied
        state.saves += 1
        self._limit.succeeded()  # forgets the attempts that have held too much memory
        self.log.notice("DB saved on disk")

    def _failed(self, error: OSError) -> None:
        """Record and log a failed save, which delays the next automatic one."""
        self.server.gates.last_save_ok = False
        self._failed_at = self.disk.system.steady_ms() // 1000
        self.log.warning(f"Error saving the DB to {self.path}: {error}")
        text = f"cannot save a snapshot: {error.strerror or error}"
        self.server.context.record(Kind.DISK, text, tags=(Tag.SNAPSHOT, *error_tags(text)))

    def _is_due(self) -> bool:
        """Whether a save is scheduled, must be retried, or has reached a save point."""
        server = self.server
        now = server.keyspace.steady_ms // 1000
        if self.disk.watch.is_hung or now < self._failed_at + RETRY_AFTER_SECONDS:
            return False
        if server.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE):
            return True
        if server.gates.cannot_save:
            return True  # writes are refused until a save succeeds, so a save point might never come
        return server.rdb.is_due(server.config.save, server.keyspace.changes, now)
