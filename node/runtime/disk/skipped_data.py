"""Keeps a file that has loaded without some of its module data, because the next save would drop that."""

from __future__ import annotations

import errno
import hashlib
from itertools import count
from pathlib import Path

from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.kept_copies import kept_path
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config

_CHUNK_BYTES = 1 << 20


def keep_if_skipped(loader: RdbLoader, path: Path, config: Config, disk: Disk, log: Log) -> None:
    """Log what the loader has skipped, and make a kept copy of its file. Raises RdbError."""
    if not loader.warnings:
        return
    for text in loader.warnings:
        log.warning(text)
    try:
        kept = _earlier_copy(path, config, disk) or _copy(path, config, disk)
    except OSError as error:
        if error.errno not in (errno.EROFS, errno.EACCES):  # a node that may not write saves nothing either
            raise RdbError(f"it has data that a save would drop, and cannot be copied: {error}") from None
        log.warning(f"{path} is not kept: {error}")
    else:
        log.warning(f"The whole file is kept in {kept}. Delete that if you do not need the skipped data.")


def _earlier_copy(path: Path, config: Config, disk: Disk) -> Path | None:
    """Return the kept copy that an earlier start has made of this file, if any."""
    for number in count(1):
        kept = kept_path(config, number)
        if disk.exists(kept):
            if disk.size(kept) == disk.size(path) and _digest(kept, disk) == _digest(path, disk):
                return kept
        elif number >= config.replica_kept_copies:
            break
    return None


def _digest(path: Path, disk: Disk) -> bytes:
    digest = hashlib.sha256()
    with disk.open_to_read(path) as file:
        while chunk := file.read(_CHUNK_BYTES):
            digest.update(chunk)
    return digest.digest()


def _copy(path: Path, config: Config, disk: Disk) -> Path:
    """Copy the file durably to the first free name. A hard link would change with it."""
    names = (kept_path(config, number) for number in count(1))
    kept = next(name for name in names if not disk.exists(name))
    temporary = kept.with_name(f"{config.dbfilename}.kept-temp")
    disk.discard(temporary)
    fd = disk.create(temporary)
    try:
        with disk.open_to_read(path) as file:
            while chunk := file.read(_CHUNK_BYTES):
                disk.write_all(fd, chunk)
        disk.sync(fd)
        disk.rename(temporary, kept)
    finally:
        disk.close(fd)
        disk.discard(temporary)
    disk.sync_directory(kept.parent)
    return kept
