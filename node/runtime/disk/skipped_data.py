"""Keeps a file that has loaded without some of its module data, because the next save would drop that."""

from __future__ import annotations

import errno
from itertools import count, takewhile
from pathlib import Path

from shoal.node.persistence.errors import RdbError
from shoal.node.persistence.rdb_loader import RdbLoader
from shoal.node.runtime.disk.disk import Disk
from shoal.node.runtime.disk.kept_copies import kept_path
from shoal.node.runtime.process.log import Log
from shoal.node.server.config.config import Config

_OUT_OF_REACH = (errno.EROFS, errno.EACCES, errno.EXDEV)
"""With these errors, no save replaces the data: the folder is read-only, or has only a symbolic link."""


def keep_if_skipped(loader: RdbLoader, path: Path, config: Config, disk: Disk, log: Log) -> None:
    """Log what the loader has skipped, and make its file a kept copy. Raises RdbError."""
    if not loader.warnings:
        return
    for text in loader.warnings:
        log.warning(text)
    try:
        kept = _link(path, config, disk)
    except OSError as error:
        if error.errno not in _OUT_OF_REACH:
            raise RdbError(
                f"it has data that a save would drop, and no hard link keeps it: {error}"
            ) from None
    else:
        log.warning(f"The whole file is kept in {kept}. Delete that if you do not need the skipped data.")


def _link(path: Path, config: Config, disk: Disk) -> Path:
    """Give the file the name of a kept copy too, unless an earlier start has. Returns that name."""
    taken = list(takewhile(disk.exists, (kept_path(config, number) for number in count(1))))
    for kept in taken:
        if disk.is_same_file(path, kept):
            return kept
    kept = kept_path(config, len(taken) + 1)
    disk.link(path, kept)
    disk.sync_directory(kept.parent)
    return kept
