"""The file operations that durability depends on, including atomic replacement.

The disk may hang. Fsyncs therefore run in threads, where a `DiskWatch` times them. The event loop waits for
one only until the watch declares the disk hung, and saves fail from then on. A write or a rename cannot be
abandoned, because it could still take effect later. While one blocks, the node sends no heartbeats.

Paths go through `located`, which follows the working directory if that has been renamed.
Tests substitute a disk that is full, slow or broken at a chosen call.
"""

from __future__ import annotations

import errno
import os
from _thread import start_new_thread
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import cached_property, partial, wraps
from pathlib import Path
from typing import BinaryIO, ParamSpec, TypeVar

from shoal.node.runtime.disk.file_writer import Writer, start_writer
from shoal.node.runtime.disk.file_writer_program import NOT_SUPPORTED, sync_file
from shoal.node.runtime.process.blocking_io import BLOCKING_IO
from shoal.node.runtime.process.working_directory import located
from shoal.node.runtime.system import SYSTEM, System
from shoal.node.server.state.disk_watch import NO_RESPONSE, DiskWatch

LARGE_FILE_BYTES = 1024 * 1024
WATCH_STEP_SECONDS = 0.1

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")


class DiskHung(OSError):  # noqa: N818
    """An operation was refused or abandoned, because the disk does not respond."""


def _may_block(operation: Callable[Parameters, Result]) -> Callable[Parameters, Result]:
    """Mark each call as a file operation, so that the heartbeat thread notices if it hangs."""

    @wraps(operation)
    def run(*args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        with BLOCKING_IO:
            return operation(*args, **kwargs)

    return run


class Disk:
    """The real file system. Operations raise OSError."""

    system: System = SYSTEM
    """The clocks and tasks of the code that uses this disk."""
    _closing: Future[None] | None = None
    """The last call of `close_in_background`."""

    @cached_property
    def watch(self) -> DiskWatch:
        """Times the fsyncs. This default has no timeout. `DiskMonitor` puts the server's in its place."""
        return DiskWatch()

    @cached_property
    def nodes_file_sync(self) -> Callable[[], Callable[[], None] | None]:
        """Returns the fsync of nodes.conf that must precede one of the data, if any.

        This default has none. A cluster node puts `NodesFileSaves.sync_before_data` in its place.
        """
        return lambda: None

    def replace(
        self,
        path: Path,
        chunks: Iterable[bytes],
        *,
        temporary: Path,
        mode: int = 0o644,
        prepare: Callable[[int], None] | None = None,
    ) -> None:
        """Replace a file atomically and durably: write `temporary`, fsync, rename, fsync the directory.

        After a failure or a crash, `path` is either the complete old file or the complete new one.
        """
        self.check_responsive()
        fd = self.create(temporary, mode)
        self.write_and_rename(fd, temporary, path, chunks, prepare=prepare)
        self.close(fd)
        self.sync_directory_with_timeout(path.parent)

    def write_and_rename(
        self,
        fd: int,
        temporary: Path,
        path: Path,
        chunks: Iterable[bytes],
        *,
        fsync: bool = True,
        prepare: Callable[[int], None] | None = None,
    ) -> None:
        """The core of `replace`, for callers that keep the file open or fsync the directory later.

        `fd` is the open file `temporary`. It is passed to `prepare` before the first write, which can lock
        it or set its permissions. On failure, the file is closed and removed.
        """
        try:
            if prepare is not None:
                prepare(fd)
            size = 0
            for chunk in chunks:
                self.write_all(fd, chunk)
                size += len(chunk)
            if fsync:
                self.sync_with_timeout(fd, size)
            self.rename(temporary, path)
        except Exception:
            with suppress(OSError):
                self.close(fd)
            if not self.watch.is_hung:  # the next attempt overwrites it
                self.discard(temporary)
            raise

    def write_all(self, fd: int, data: bytes) -> None:
        """Write all of `data`, continuing after short writes."""
        view = memoryview(data)
        while view:
            view = view[self.write(fd, view) :]

    def discard(self, path: Path) -> None:
        """Remove a file, ignoring errors."""
        with suppress(OSError):
            self.remove(path)

    def close_in_background(self, fd: int) -> None:
        """Close a replaced file in a thread, unless the previous one is still being closed.

        This frees its blocks, which can take milliseconds even for one, as with the mount option `discard`.
        One thread at a time keeps a slow disk from using up the descriptors.
        """
        if self._closing is None or self._closing.done():
            self._closing = self.system.start_thread(partial(self.close, fd))
        else:
            self.close(fd)

    # --- watched fsyncs: `size` is the number of bytes to flush -----------------------------------

    def check_responsive(self) -> None:
        """Raise DiskHung if the disk hangs. Call this before work that would block on it."""
        if self.watch.is_hung:
            raise DiskHung(errno.ETIMEDOUT, NO_RESPONSE)

    async def in_background(self, sync: Callable[[], None], size: int = 0) -> None:
        """Run an fsync in a thread, however long it takes."""
        pending = self.watch.begin(size, self.system.steady_ms())
        try:
            await self.system.run_in_thread(sync)
        finally:
            pending.is_done = True

    async def sync_directory_in_background(self, path: Path) -> None:
        await self.in_background(partial(self.sync_directory, path))

    def sync_with_timeout(self, fd: int, size: int) -> None:
        """`sync`, but raise DiskHung once the disk hangs. The caller may then close the file."""
        self.check_responsive()
        own_fd = self.duplicate(fd)

        def sync() -> None:
            try:
                self.sync(own_fd)
            finally:
                self.close(own_fd)

        self.with_timeout(sync, size)

    def sync_directory_with_timeout(self, path: Path) -> None:
        self.check_responsive()
        self.with_timeout(partial(self.sync_directory, path))

    def with_timeout(self, sync: Callable[[], None], size: int = 0) -> None:
        """Block until an fsync has finished. Once the disk hangs, leave it running and raise DiskHung."""
        if self.watch.timeout_ms is None:
            sync()
            return
        pending = self.watch.begin(size, self.system.steady_ms())

        def run() -> None:
            try:
                sync()
            finally:
                pending.is_done = True

        future = self.system.start_thread(run)
        while not future.done():
            self.check_responsive()
            self.system.block_on(future, WATCH_STEP_SECONDS)
            self.watch.advance(self.system.steady_ms())
        future.result()

    # --- nodes.conf before the data ----------------------------------------------------------------

    def sync_nodes_file(self, *, with_timeout: bool = True) -> None:
        """Make nodes.conf durable before data that was written after it, while blocking the node.

        Otherwise a power failure could keep the deletions of MIGRATE, but lose the record of where the keys
        went. A failure is retried later, and must not keep the data from being saved.
        """
        sync = self.nodes_file_sync()
        if sync is None:
            return
        with suppress(OSError):
            if with_timeout:
                self.with_timeout(sync)
            else:
                sync()

    async def sync_nodes_file_in_background(self) -> None:
        """Like `sync_nodes_file`, but in a thread, however long it takes."""
        if sync := self.nodes_file_sync():
            with suppress(OSError):
                await self.in_background(sync)

    # --- single operations, which tests override ---------------------------------------------------

    @_may_block
    def make_directory(self, path: Path) -> None:
        """Create a directory unless it exists."""
        located(path).mkdir(mode=0o755, exist_ok=True)

    @_may_block
    def exists(self, path: Path) -> bool:
        return located(path).exists()

    @_may_block
    def size(self, path: Path) -> int:
        return located(path).stat().st_size

    @_may_block
    def is_same_file(self, first: Path, second: Path) -> bool:
        return located(first).samefile(located(second))

    @_may_block
    def read(self, path: Path) -> bytes:
        return located(path).read_bytes()

    @_may_block
    def open_to_read(self, path: Path) -> BinaryIO:
        return located(path).open("rb")

    def read_at(self, file: BinaryIO, size: int, offset: int) -> bytes:
        """Read up to `size` bytes at `offset`. The result is empty at the end of the file."""
        return os.pread(file.fileno(), size, offset)

    @_may_block
    def open_to_append(self, path: Path) -> int:
        """Open a file for appending, creating it if necessary."""
        return os.open(located(path), os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o644)

    @_may_block
    def create(self, path: Path, mode: int = 0o644) -> int:
        """Create or truncate a file, and open it for appending."""
        return os.open(
            located(path), os.O_WRONLY | os.O_APPEND | os.O_TRUNC | os.O_CREAT | os.O_CLOEXEC, mode
        )

    @_may_block
    def open_to_overwrite(self, path: Path) -> int:
        """Open a file without truncating it, to reuse the space that it occupies."""
        return os.open(located(path), os.O_WRONLY | os.O_CLOEXEC)

    def duplicate(self, fd: int) -> int:
        return os.dup(fd)

    def start_writer(self, sync_every: int) -> Writer:
        """Start a background writer that fsyncs every `sync_every` bytes, or only at the end if 0."""
        return start_writer(sync_every)

    @_may_block
    def write(self, fd: int, data: bytes | memoryview) -> int:
        """Return the number of bytes written. A short write usually means that the disk is full."""
        return os.write(fd, data)

    @_may_block
    def sync(self, fd: int) -> None:
        """Wait until what was written is durable."""
        sync_file(fd)

    @_may_block
    def truncate(self, target: int | Path, size: int) -> None:
        os.truncate(target if isinstance(target, int) else located(target), size)

    @_may_block
    def close(self, fd: int) -> None:
        os.close(fd)

    @_may_block
    def rename(self, old: Path, new: Path) -> None:
        """Rename a file, atomically replacing `new`."""
        with _freed_in_background(new := located(new)):
            located(old).rename(new)

    @_may_block
    def link(self, existing: Path, new: Path) -> None:
        """Give a file a second name, with a hard link."""
        located(new).hardlink_to(located(existing))

    @_may_block
    def remove(self, path: Path) -> None:
        """Delete a file if it exists."""
        with _freed_in_background(path := located(path)):
            path.unlink(missing_ok=True)

    @_may_block
    def sync_directory(self, path: Path) -> None:
        """Wait until the names in a directory are durable.

        Some file systems (SMB, 9p, directories shared with a virtual machine) cannot sync a directory.
        Nothing more can be done there, so that is no failure.
        """
        fd = os.open(located(path), os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(fd)
        except OSError as error:
            if error.errno not in (*NOT_SUPPORTED, errno.EBADF):
                raise
        finally:
            os.close(fd)


@contextmanager
def _freed_in_background(path: Path) -> Iterator[None]:
    """Keep a large file open while it loses its name, and then close it in a thread.

    The call that drops the last reference to a file also frees its pages, which takes 0.2 ms per megabyte.
    """
    fd = None
    with suppress(OSError):
        if path.stat().st_size >= LARGE_FILE_BYTES:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield
    finally:
        if fd is not None:
            try:
                start_new_thread(os.close, (fd,))  # `Thread.start` would wait until the thread gets a core
            except RuntimeError:  # the process may not start another thread
                os.close(fd)
