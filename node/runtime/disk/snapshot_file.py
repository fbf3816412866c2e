"""Writes a snapshot to a temporary file in the background, for BGSAVE and BGREWRITEAOF.

There is no fork. The encoder runs in the node, a slice at a time, and encodes a key early if a command is
about to change it. Such keys wait in memory until the writer process takes them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from shoal.node.persistence.snapshot_encoder import SnapshotEncoder
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.slices import background_slice, between_slices
from shoal.node.server.config.config import Config
from shoal.node.server.state.copy_limit import CopyLimit

MAX_PART_BYTES = 256 * 1024
"""A larger slice goes to the writer in parts, each of which `enforce` counts as progress."""

SYNC_EVERY_BYTES = 4 * 1024 * 1024
"""The fsync interval with `rdb-save-incremental-fsync` or `aof-rewrite-incremental-fsync`."""


class SnapshotFile:
    """Passes an encoder's slices to a writer process. Call `write`, then `rename`.

    `path_of` gives the temporary path for the writer's pid. Every step may raise OSError, the constructor
    included. The encoder and the process are then stopped, and the temporary file is removed.
    """

    def __init__(
        self, encoder: SnapshotEncoder, disk: Disk, path_of: Callable[[int], Path], *, incremental_fsync: bool
    ) -> None:
        self.encoder = encoder
        self._disk = disk
        self._has_started = False
        self._is_abandoned = False
        self.is_aborted = False
        """Whether its owner has ended it on purpose, which is no failure."""
        self._syncs_incrementally = incremental_fsync
        self._unsent: deque[bytes] = deque()
        """The slice that the writer has yet to get, in parts. After a stall, it has all keys that changed."""
        self._taken_bytes = 0
        """The bytes that the writer has been given."""
        self._excess: str | None = None
        """Why the writer was killed, if `enforce` did it."""
        with ExitStack() as on_failure:
            on_failure.callback(encoder.stop)
            disk.check_responsive()
            self.writer = disk.start_writer(SYNC_EVERY_BYTES if incremental_fsync else 0)
            on_failure.callback(self.writer.dismiss)
            self.temporary = path_of(self.writer.pid)
            self._fd = disk.create(self.temporary)
            on_failure.pop_all()
        self.writer.take(self._fd)

    @property
    def held_bytes(self) -> int:
        return self.encoder.held_bytes + sum(map(len, self._unsent))

    async def write(self, config: Config) -> None:
        """Write the whole snapshot and fsync it. Other tasks run between slices."""
        with self._abandon_on_error():
            if self._fd < 0:
                raise OSError("it was given up")  # abandoned before this task first ran
            writer = self.writer
            self._has_started = True
            try:
                while not self.encoder.done:
                    self._queue(background_slice(self.encoder, config, self._disk.system))
                    await self._send()
                    await between_slices(config, writer.has_failed, self._disk.system)
                await self._flush()
            except OSError:
                if self._excess is None:
                    raise
            finally:
                self._close()
            if self._excess is not None:
                raise OSError(self._excess)

    async def _flush(self) -> None:
        """Wait for the final fsync.

        If it covers the whole file, it may delay other fsyncs for long. `DiskWatch` therefore gets its size,
        and allows them more time before it declares the disk hung.
        """
        size = 0 if self._syncs_incrementally else self._taken_bytes
        self._disk.watch.snapshot_bytes += size
        try:
            await self.writer.durable()
        finally:
            self._disk.watch.snapshot_bytes -= size

    def _queue(self, data: bytes) -> None:
        self._unsent.extend(
            data[start : start + MAX_PART_BYTES] for start in range(0, len(data), MAX_PART_BYTES)
        )

    async def _send(self) -> None:
        while self._unsent:
            self._taken_bytes += len(self._unsent[0])
            self.writer.write(self._unsent.popleft())
            await self.writer.accepted()

    def enforce(self, limit: CopyLimit) -> None:
        """Make `write` fail if the encoded keys that wait in memory exceed the limit.

        They are freed at once, even if the disk hangs.
        """
        if (reason := limit.check(self.held_bytes, self._taken_bytes)) is not None:
            self._excess = reason
            self.encoder.stop()
            self._unsent.clear()
            self.writer.kill()

    def rename(self, path: Path) -> None:
        """Give the complete file its final name. The caller must fsync the directory."""
        with self._abandon_on_error():
            self._disk.rename(self.temporary, path)

    def abandon(self) -> None:
        """Stop writing and remove the temporary file. A file that was renamed stays.

        Only the first call removes it, because a later save may have taken the same name.
        """
        self.encoder.stop()
        self._close()
        if not self._is_abandoned:
            self._is_abandoned = True
            self._disk.discard(self.temporary)

    @contextmanager
    def _abandon_on_error(self) -> Iterator[None]:
        try:
            yield
        except OSError:
            self.abandon()
            raise

    def _close(self) -> None:
        """Stop the writer, and close the temporary file. This may be called more than once."""
        self._unsent.clear()
        if self._has_started:
            self.writer.kill()  # if `write` still waits for it, that gets OSError
        else:
            self.writer.dismiss()  # also reaps it, since no task waits for it
        if self._fd >= 0:
            self._disk.close(self._fd)
            self._fd = -1
