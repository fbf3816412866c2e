"""What a server knows about its snapshots on disk; the runtime writes them and reports here."""

from __future__ import annotations

from dataclasses import dataclass

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.server.context import ServerContext


@dataclass(slots=True)
class Loading:
    """How far the loading of all data is."""

    since: int
    total_bytes: int
    loaded_bytes: int = 0


@dataclass(slots=True)
class RdbState:
    """For LASTSAVE, INFO and the save points."""

    _context: ServerContext
    last_save_time: int = 0
    """Unix seconds; without a snapshot, the start."""
    saved_at: int = 0
    """The same moment by the steady clock, in seconds. Save points go by it."""
    last_save_seconds: int = -1
    last_save_copied: int = 0
    """What writes copied into the last good snapshot before they changed it, in bytes."""
    saves: int = 0
    keys_loaded: int = 0
    """How many keys the snapshot held that the node started from."""
    keys_expired: int = 0
    """And how many more there were whose time had come."""
    loading: Loading | None = None
    """While `Server.loading`."""
    in_progress_since: int | None = None
    """Seconds of the steady clock."""
    save_scheduled: bool = False
    """A snapshot was asked for that has to wait for the rewrite of the append-only file."""
    changes_saved: int = 0
    """`Keyspace.changes` at the moment of the last good snapshot."""

    @property
    def can_snapshot(self) -> bool:
        """Whether the dataset is consistent: not half loaded, and not in the middle of a script.

        A replica would get the script's first writes twice: in the snapshot and in the replication stream.
        """
        gates = self._context.gates
        return not gates.loading and not gates.is_script_suspended

    def begin_loading(self, total_bytes: int = 0) -> None:
        self._context.gates.loading = True
        self.loading = Loading(self._context.keyspace.now_ms // 1000, total_bytes)

    def count_loaded(self, size: int) -> None:
        if self.loading is not None:
            self.loading.loaded_bytes += size

    def end_loading(self) -> None:
        self._context.gates.loading = False
        self.loading = None

    def note_saved(self, keyspace: Keyspace) -> None:
        """Set the time of the last save to now."""
        self.last_save_time, self.saved_at = keyspace.now_ms // 1000, keyspace.steady_ms // 1000

    def is_due(self, rules: tuple[tuple[int, int], ...], changes: int, now: int) -> bool:
        """Whether a save point (so many changes, so many seconds old) is reached."""
        unsaved = changes - self.changes_saved
        waited = now - self.saved_at
        return any(unsaved >= at_least and waited >= seconds for seconds, at_least in rules)
