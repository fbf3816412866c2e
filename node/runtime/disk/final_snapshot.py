"""The snapshot that a shutdown saves, and whether it still matches the node."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from shoal.node.runtime.disk.rdb_saver import RdbSaver
from shoal.node.runtime.disk.snapshot_file import SnapshotFile
from shoal.node.server.replication.auxiliary_fields import snapshot_fields
from shoal.node.server.state.arbiter import DatasetJob

_INCIDENTAL_FIELDS = (b"ctime", b"repl-stream-db")
"""These change without a write. A full sync forces a SELECT, which makes any saved database valid."""


class SaveState(Enum):
    MISSING = auto()
    """The save has not begun, was aborted, or has been overtaken by a change."""
    WRITING = auto()
    SAVED = auto()
    FAILED = auto()


class _Contents(NamedTuple):
    """Differs between two moments if their snapshots would."""

    path: Path
    changes: int
    fields: dict[bytes, bytes]


class FinalSnapshot:
    """Runs the saves of one shutdown. `start` runs a function in a new task, and `on_end` follows each save.

    Even while writes are paused, a saved snapshot can become outdated. A promotion or the first replica
    changes the replication ID, and CONFIG SET the path.
    """

    def __init__(
        self,
        saver: RdbSaver,
        start: Callable[[Callable[[], Awaitable[None]]], None],
        on_end: Callable[[], None],
    ) -> None:
        self._saver = saver
        self._server = saver.server
        self._start = start
        self._on_end = on_end
        self._save: SnapshotFile | None = None
        self._state = SaveState.MISSING
        self._contents: _Contents | None = None
        """As of the start of the latest save."""

    @property
    def has_begun(self) -> bool:
        return self._contents is not None

    @property
    def state(self) -> SaveState:
        if self._state is SaveState.SAVED and self._is_outdated():
            return SaveState.MISSING
        return self._state

    def begin(self) -> None:
        """Start a save, in place of any that is running."""
        saver = self._saver
        saver.log.notice("Saving the final RDB snapshot before exiting.")
        self.abort()
        self._server.arbiter.make_way(DatasetJob.FINAL_SAVE)
        self._contents = self._current_contents()
        self._save = save = saver.begin(None, is_last=True)
        if save is None:
            self._state = SaveState.FAILED
            return
        self._state = SaveState.WRITING
        self._start(lambda: self._write(save))

    async def _write(self, save: SnapshotFile) -> None:
        is_saved = await self._saver.run(save, None)
        if save is not self._save:
            return
        if is_saved:
            self._state = SaveState.SAVED
        else:
            self._state = SaveState.MISSING if save.is_aborted else SaveState.FAILED
        self._on_end()

    def discard_unless_current(self) -> None:
        """Ask for a new save if the latest has failed, or lacks writes that have run since its start."""
        if self._state is SaveState.FAILED or (self.has_begun and self._is_outdated()):
            self.abort()

    def abort(self, state: SaveState = SaveState.MISSING) -> None:
        """End the save if it is running, and continue in `state`."""
        if self._saver.is_writing(self._save):
            self._saver.abort()
        self._save = None
        self._state = state

    def _is_outdated(self) -> bool:
        return self._contents != self._current_contents()

    def _current_contents(self) -> _Contents:
        server = self._server
        fields = snapshot_fields(server.context, server.replication.stream)
        for name in _INCIDENTAL_FIELDS:
            fields.pop(name, None)
        return _Contents(self._saver.path, server.keyspace.changes, fields)
