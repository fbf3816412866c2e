"""Writes files so that they survive a crash, a power failure or a full disk."""

from __future__ import annotations

import errno
import os
import secrets
import shutil
from io import BytesIO
from pathlib import Path
from typing import BinaryIO

PRIVATE_FILE = 0o600
_CANNOT_SYNC_FOLDERS = frozenset({errno.EINVAL, errno.EBADF, errno.ENOTSUP, errno.EACCES})


def replace_file(path: Path, data: bytes, mode: int = 0o666) -> None:
    """Create or replace a file atomically, and wait until it is on disk. Raises OSError."""
    _replace(path, BytesIO(data), mode)


def copy_file(source: Path, path: Path) -> None:
    """Like `replace_file`, with the contents and permissions of `source`."""
    with source.open("rb") as content:
        _replace(path, content, source.stat().st_mode & 0o777)


def _replace(path: Path, content: BinaryIO, mode: int) -> None:
    temporary = path.with_name(f"{path.name}.tmp-{secrets.randbits(32)}")
    try:
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb") as file:
            shutil.copyfileobj(content, file)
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
