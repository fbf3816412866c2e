"""The state of RDB saves and of loading. The runtime does the work and updates it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.node.dataset.keyspace import Keyspace
from shoal.node.dataset.observers import KeyObserver, ObservedDatabase
from shoal.node.server.state.arbiter import DatasetJob, Request
from shoal.node.server.state.context import ServerContext
from shoal.support.lazy_dataclasses import dataclass


@dataclass(slots=True)
class Loading:
    """The progress of loading the dataset."""

    since: int
    """In Unix seconds."""
    total_bytes: int
    loaded_bytes: int = 0


class AfterFlushAll(KeyObserver):
    """Calls a function when a client has deleted all keys, so that no snapshot brings them back."""

    changes = ()

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback

    def keys_replaced(self, databases: Sequence[ObservedDatabase], cause: str) -> None:
        if cause == "flushall":
            self._callback()


@dataclass(slots=True)
class RdbState:
    """The state of saves and of loading, for LASTSAVE, INFO and the save points."""

    _context: ServerContext
    last_save_time: int = 0
    """In Unix seconds. Before the first save, this is the startup time."""
    saved_at: int = 0
    """The same time on the steady clock, in seconds. Save points use this one."""
    last_save_seconds: int = -1
    """The duration of the last save, or -1 before the first."""
    last_save_copied: int = 0
    """Bytes that the last successful save wrote early, because their keys were about to change."""
    saves: int = 0
    keys_loaded: int = 0
    """The number of keys loaded at startup."""
    keys_expired: int = 0
    """The number of expired keys dropped at startup."""
    loading: Loading | None = None
    changes_saved: int = 0
    """`Keyspace.changes` at the start of the last successful save."""
    changes_synced: int = 0
    """`Keyspace.changes` just after the last full sync."""
    is_older_than_load: bool = False
    """Whether the dataset was loaded from the AOF after the last save. That load counts as no change."""
    is_incidental: bool = False
    """Whether the newest snapshot and all that it has replaced were saved only for replication."""
    is_next_incidental: bool = False
    """The same for the scheduled save."""

    @property
    def has_current_snapshot(self) -> bool:
        """Whether the saved snapshot has all writes."""
        return self.changes_saved == self._context.keyspace.changes and not self.is_older_than_load

    @property
    def is_saving_full_sync(self) -> bool:
        """Whether the last full sync is on its way to the RDB file. A failed or hung save ends that."""
        context = self._context
        if self.changes_saved >= self.changes_synced or not saves_for_replication(context):
            return False
        is_under_way = context.arbiter.is_saving or context.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE)
        return is_under_way and context.gates.last_save_ok and not context.disk_watch.is_hung

    def begin_loading(self, total_bytes: int = 0) -> None:
        """Answer clients with LOADING until `end_loading`, and start counting the progress."""
        self._context.gates.loading = True
        self.loading = Loading(self._context.keyspace.now_ms // 1000, total_bytes)

    def count_loaded(self, size: int) -> None:
        if self.loading is not None:
            self.loading.loaded_bytes += size

    def end_loading(self) -> None:
        self._context.gates.loading = False
        self.loading = None

    def mark_saved(self, keyspace: Keyspace) -> None:
        """Set the time of the last save to now."""
        self.last_save_time = keyspace.now_ms // 1000
        self.saved_at = keyspace.steady_ms // 1000

    def is_due(self, rules: tuple[tuple[int, int], ...], changes: int, now: int) -> bool:
        """Whether one of the save points, each given as (seconds, changes), is reached.

        `changes` is the keyspace's running total, and `now` is in seconds of the steady clock.
        """
        unsaved = changes - self.changes_saved
        waited = now - self.saved_at
        return any(unsaved >= at_least and waited >= seconds for seconds, at_least in rules)


def has_only_snapshots(context: ServerContext) -> bool:
    """Whether snapshots are this node's only files: it has `save` rules, and no AOF."""
    return bool(context.config.save) and not context.config.appendonly


def saves_for_replication(context: ServerContext) -> bool:
    """Whether this node saves a snapshot of data that another node has, or had, on its disk.

    Redis keeps the file of a full sync even without `save` rules, unless one of two directives prevents that.
    """
    config = context.config
    keeps_sync_file = config.repl_diskless_load == "disabled" and not config.rdb_del_sync_files
    return not config.appendonly and (bool(config.save) or keeps_sync_file)


def save_soon(context: ServerContext, rdb: RdbState) -> None:
    """If `saves_for_replication`, begin a snapshot in this turn, or else at the first tick that allows it."""
    if not saves_for_replication(context):
        return
    if not context.arbiter.is_scheduled(DatasetJob.SCHEDULED_SAVE):
        replaces_wanted_file = bool(rdb.keys_loaded or rdb.saves) and not rdb.is_incidental
        rdb.is_next_incidental = not (context.config.save or replaces_wanted_file)
    context.arbiter.schedule(DatasetJob.SCHEDULED_SAVE)
    # After a failure, the tick paces the attempts.
    may_save = context.gates.last_save_ok and not context.disk_watch.is_hung
    if may_save and not context.arbiter.is_starting(DatasetJob.SCHEDULED_SAVE):
        context.arbiter.ask(Request(DatasetJob.SCHEDULED_SAVE))
