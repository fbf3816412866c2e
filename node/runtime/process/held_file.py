"""A file that can still be read after it was moved, replaced or deleted."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import select
from collections.abc import Callable

from xxhash import xxh3_64_intdigest as checksum

# Before Python 3.13, the module `mmap` would keep a descriptor for each file.
_libc = ctypes.CDLL(None, use_errno=True)
_libc.mmap.restype = ctypes.c_ssize_t
_libc.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, *[ctypes.c_int] * 3, ctypes.c_long)
_libc.write.restype = ctypes.c_ssize_t
_libc.write.argtypes = (ctypes.c_int, ctypes.c_void_p, ctypes.c_size_t)
_libc.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)


def identity(path: str) -> tuple[int, int, int, int] | None:
    """A value that changes when the file is replaced or written to. None if there is no such file."""
    try:
        return _identity(os.stat(path))
    except OSError:
        return None


def _identity(status: os.stat_result) -> tuple[int, int, int, int]:
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns


class HeldFile:
    """Maps a file for the life of the process. Until it is read, that takes no memory and no descriptor.

    The mapping keeps the file, but not its content: a program that writes into the file changes both.
    The constructor and the methods that read raise OSError.
    """

    __slots__ = ("_address", "_checksum", "_identity", "_size", "path")

    def __init__(self, path: str, *, with_checksum: bool) -> None:
        self.path = path
        fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            status = os.fstat(fd)
            self._identity = _identity(status)
            self._size = status.st_size
            self._checksum = checksum(os.read(fd, self._size)) if with_checksum else None
            self._address: int = _libc.mmap(None, self._size or 1, mmap.PROT_READ, mmap.MAP_PRIVATE, fd, 0)
            if self._address == -1:
                raise _last_error()
        finally:
            os.close(fd)

    @property
    def is_in_place(self) -> bool:
        """Whether the path still names the same file, with the same size and modification time."""
        return identity(self.path) == self._identity

    def read(self) -> bytes:
        """Return the content, and verify it. The file must have been held with a checksum.

        It passes through a pipe, in writes that are small enough not to block.
        """
        reading, writing = os.pipe()
        data = bytearray()
        try:
            self._write_to(writing, select.PIPE_BUF, lambda count: data.extend(os.read(reading, count)))
        finally:
            os.close(reading)
            os.close(writing)
        if checksum(data) != self._checksum:
            raise self._overwritten()
        return bytes(data)

    def copy_to(self, path: str) -> None:
        """Write the content to a new file. Raises OSError if the held file was modified in place."""
        now = identity(self.path)
        # The same device and inode, but another size or modification time.
        if now is not None and now[:2] == self._identity[:2] and now != self._identity:
            raise self._overwritten()
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "xb", buffering=0) as copy:
            self._write_to(copy.fileno(), 1 << 20, lambda count: None)

    def _write_to(self, fd: int, step: int, on_written: Callable[[int], None]) -> None:
        """Write the content to a descriptor, `step` bytes at a time. `on_written` gets each write's size.

        Only the kernel reads the mapping. If the file was truncated, the write fails, whereas a read by the
        process would get SIGBUS. The pages are released afterwards.
        """
        done = 0
        try:
            while done < self._size:
                count = _libc.write(fd, self._address + done, min(step, self._size - done))
                if count < 0:
                    raise self._overwritten() if ctypes.get_errno() == errno.EFAULT else _last_error()
                on_written(count)
                done += count
        finally:
            _libc.madvise(self._address, self._size, mmap.MADV_DONTNEED)

    def _overwritten(self) -> OSError:
        return OSError(f"{self.path} was overwritten")


def _last_error() -> OSError:
    number = ctypes.get_errno()
    return OSError(number, os.strerror(number))
