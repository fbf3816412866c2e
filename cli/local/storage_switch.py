"""Moves a node's data between its snapshot and its AOF, when `appendonly` changes (see storage.py)."""

from __future__ import annotations

import math
import time
from pathlib import Path

import trio

from shoal.cli.atomic_files import copy_file
from shoal.cli.errors import CliError, ReplyError
from shoal.cli.local.storage import UNUSED_AOF_SUFFIX, Storage
from shoal.cli.network.client import Client
from shoal.cli.tasks import POLL_SECONDS
from shoal.support.error_texts import KnownError


def adopt_snapshot(storage: Storage) -> None:
    """Make a copy of a stopped node's snapshot its AOF. Raises OSError.

    After an interruption at any step, the snapshot still has the data.
    """
    set_aside(storage.single_file_aof)
    if storage.manifest.exists():
        _set_folder_aside(storage)
    if storage.snapshot.is_file():  # `dbfilename` may be empty
        copy_file(storage.snapshot, storage.single_file_aof)


async def turn_aof_off(link: Client, storage: Storage) -> None:
    """Save the data that a node has loaded from its AOF, and then turn that off. Raises CliError."""
    await _save(link)  # if the node cannot save, it keeps its AOF
    await link.call("CONFIG", "SET", "appendonly", "no")
    _set_folder_aside(storage)


def _set_folder_aside(storage: Storage) -> None:
    if unused := set_aside(storage.aof_folder):
        (unused / storage.off_marker.name).unlink(missing_ok=True)


def set_aside(path: Path) -> Path | None:
    """Give a file or folder a name that no node loads, and return that. None if it does not exist."""
    if not path.exists():
        return None
    return path.rename(f"{path}{UNUSED_AOF_SUFFIX}{time.time_ns() // 1_000_000}")


async def _save(link: Client) -> None:
    """Run SAVE, after any background save has ended. Raises CliError if it fails."""
    while True:
        try:
            await link.call("SAVE", timeout=math.inf)
            return
        except ReplyError as error:
            if not KnownError.SAVE_IN_PROGRESS.matches(error):
                raise CliError(f"{link.address} cannot save; see its log. Its AOF has the data.") from error
        await trio.sleep(POLL_SECONDS)
