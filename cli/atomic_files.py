"""Writes files so that they survive a crash, a power failure or a full disk."""

from __future__ import annotations

import errno
import os
import secrets
from pathlib import Path

_CANNOT_SYNC_FOLDERS = frozenset({errno.EINVAL, errno.EBADF, errno.ENOTSUP, errno.EACCES})


def replace_file(path: Path, data: bytes, mode: int = 0o666) -> None:
    """Create or replace a file atomically, and wait until it is on disk. Raises OSError."""
    temporary = path.with_name(f"{path.name}.tmp-{secrets.randbits(32)}")
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)


def sync_folder(folder: Path) -> None:
    """Fsync the names in a folder, unless its file system or permissions rule that out. Raises OSError."""
    try:
        descriptor = os.open(folder, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as problem:
        if problem.errno not in _CANNOT_SYNC_FOLDERS:
            raise
