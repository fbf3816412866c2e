"""Decides when to write nodes.conf: merges saves, puts them before dependent effects and retries.

The cluster state machine queues effects, such as a save followed by a packet with a vote. The node performs
them at the end of each turn, before it replies. A *durable* save includes an fsync. While one is overdue,
`Unsaved` holds back the effects that would announce unsaved state.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from shoal.cluster.bus.messages import Header
from shoal.cluster.effects import (
    BecomePrimary,
    CloseLink,
    ClusterStateChanged,
    Connect,
    LogLine,
    PersistConfig,
    TopologyChanged,
)
from shoal.cluster.events import WinNotSaved
from shoal.cluster.state.unsaved import SavedIdentity, Unsaved
from shoal.node.runtime.disk.nodes_file import NodesFile, NodesFileError
from shoal.node.server.state.effects import AppendToAof, FsyncAof

if TYPE_CHECKING:
    from shoal.node.runtime.disk.aof_appender import StartSoon
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.cluster.cluster_mode import ClusterMode
    from shoal.node.server.state.effects import ServerEffect

MIN_INTERVAL_SECONDS = 0.05
"""The minimum time between saves that nothing waits for."""
INTERVAL_SECONDS_PER_NODE = 0.005
"""The minimum time between such saves per known node, because a save writes a line for each."""
RETRY_SECONDS = 0.5

INDEPENDENT = (
    AppendToAof,
    CloseLink,
    ClusterStateChanged,
    Connect,
    LogLine,
    PersistConfig,
    FsyncAof,
    TopologyChanged,
)
"""Effects that announce and delete nothing, so they may run before a pending save."""


class NodesFileSaves:
    """Performs the effect `PersistConfig`.

    Moving 5,000 slots requests 5,000 saves. Each writes the current state, so the last does the work of all.
    A durable save can wait for the first effect that depends on it, or else for the turn's replies. Other
    saves can wait longer. One that only migrations depend on is written in its turn, and fsynced in a thread.
    """

    def __init__(
        self,
        cluster: ClusterMode,
        file: NodesFile,
        log: Log,
        *,
        is_saved: bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.cluster = cluster
        self.file = file
        self.log = log
        self.is_due = False
        """Whether a requested save has not succeeded yet."""
        self.must_be_durable = False
        """Whether that save needs an fsync."""
        self.replace_data_files: Callable[[], None] = lambda: None
        """Raises OSError. The node sets it."""
        self.start_task: StartSoon = lambda task: None
        """Runs a task, and then finishes a turn. The node sets it."""
        self.on_fsynced: Callable[[], None] = lambda: None
        """Wakes the migrations. The node sets it."""
        self._needs_background_fsync = False
        """Whether the next save must start one."""
        self._background_fsyncs = 0
        """How many have been requested. Only the last one ends the wait."""
        self._saved = SavedIdentity.of(cluster.view) if is_saved else None
        """This node's identity as of the last durable save, or None if there has been none."""
        self._written_slots = cluster.view.myself.slot_bits
        """This node's slots as of the last save, durable or not."""
        self._unsaved: Unsaved | None = None
        """Set while a durable save is overdue because the disk failed."""
        self._durable_version: int | None = None
        """The `view_version` of the last durable save. Each step of the state machine raises that number."""
        self._clock = clock
        self._not_before = 0.0
        """When the next rate-limited save, or the next retry, is allowed."""
        cluster.save_now = self.save_now

    def ask(self, *, fsync: bool, in_background: bool = False) -> None:
        """Request a save, unless the one for an earlier step of the same batch has covered this step.

        With `in_background`, the fsync runs in a thread, and only migrations wait for it.
        """
        if self._durable_version == self.cluster.view_version:
            return
        self.is_due = True
        self.must_be_durable = self.must_be_durable or fsync
        if in_background:
            self.cluster.awaits_fsync = True
            self._needs_background_fsync = True
            self._background_fsyncs += 1

    def tick(self) -> None:
        """Turn a background fsync that hangs into a failed save, so that migrations can give up."""
        if self.cluster.awaits_fsync and self.file.disk.watch.is_hung:
            self._ask_again()

    def _ask_again(self) -> None:
        """Repeat the save on the event loop, where its failure is handled."""
        self.is_due = self.must_be_durable = True

    def admit(self, effect: ServerEffect) -> ServerEffect | None:
        """Save first if the effect depends on it. Returns the part that is safe to perform, if any.

        If the save fails, a promotion with `may_undo` (an election outside durable mode) is rolled back.
        A failed save is not retried here, but in `end_turn`. Packets that are already queued may still
        announce that promotion, so they must be limited to the saved state too.
        """
        if isinstance(effect, INDEPENDENT):
            return effect
        if self._unsaved is None:
            self.save_if_durable()
        if self._unsaved is None:
            return effect
        if isinstance(effect, BecomePrimary) and effect.may_undo:
            self.cluster.step(WinNotSaved())
            if self.cluster.view.myself.is_replica:
                return None
        return self._unsaved.admit(effect)

    def end_turn(self) -> None:
        """Do a durable or urgent save before the turn's replies. Other saves are rate-limited."""
        if self.must_be_durable:
            self.save_if_durable()
        elif self._clock() >= self._not_before or (self._is_urgent() and not self.cluster.save_error):
            self._save()

    def _is_urgent(self) -> bool:
        """Whether a migration waits for the save, or this node's slots have changed since the last one.

        If the node were killed now, it would serve a released slot again while it cannot reach the new owner,
        or leave an imported slot without an owner.
        """
        return self._needs_background_fsync or self._written_slots != self.cluster.view.myself.slot_bits

    def save_if_durable(self) -> None:
        """Do a pending durable save, unless one has just failed."""
        if self.must_be_durable and (self._unsaved is None or self._clock() >= self._not_before):
            self._save()

    def save_now(self) -> str:
        """Save durably, for CLUSTER SAVECONFIG and shutdown. Returns the error, or an empty string."""
        self.is_due = self.must_be_durable = True
        self._save()
        return self.cluster.save_error

    def save_before_migrate(self) -> None:
        """Write the open slots before the AOF gets the deletions, which outlive a kill without an fsync.

        See `sync_before_data` for the risk.
        """
        if self.is_due and not self.cluster.save_error:
            self._save()

    def sync_before_data(self) -> Callable[[], None] | None:
        """Return a function to call, in any thread, before data is fsynced. None if there is no need.

        How it arises: a slot is opened without an fsync, keys migrate away, and the power fails.
        What goes wrong without the rule: the deletions are on disk, but the open slot is not. After a
        restart, the node reports the keys as missing instead of redirecting.
        The rule: nodes.conf becomes durable no later than the data written after it.
        """
        # After CLUSTER RESET, `_save` first replaces the data files, and that calls this method.
        if self.is_due and not self.cluster.has_obsolete_files:
            self._save()
        return self.file.sync_later()

    def limit_to_saved(self, header: Header | None) -> Header | None:
        """Limit the header of a bus packet to the state that is on disk. None means that none may be sent."""
        return header if header is None or self._unsaved is None else self._unsaved.correct(header)

    def _save(self) -> None:
        """Write nodes.conf now. A failure is recorded and retried later, not raised.

        Success starts any background fsync, and releases the effects that a failed save has held back. After
        CLUSTER RESET, the data files are replaced first: a primary would claim the slots of their old keys.
        """
        try:
            if self.cluster.has_obsolete_files:
                self.replace_data_files()
                self.cluster.has_obsolete_files = False
            self.file.save(self.cluster.machine.saved(), fsync=self.must_be_durable)
        except (OSError, NodesFileError) as error:
            self._not_before = self._clock() + RETRY_SECONDS
            self._failed(error.strerror or str(error) if isinstance(error, OSError) else str(error))
            return
        interval = max(MIN_INTERVAL_SECONDS, INTERVAL_SECONDS_PER_NODE * len(self.cluster.view.nodes))
        self._not_before = self._clock() + interval
        self._written_slots = self.cluster.view.myself.slot_bits
        if self.must_be_durable:
            self._durable_version = self.cluster.view_version
            self._saved = SavedIdentity.of(self.cluster.view)
        self.is_due = self.must_be_durable = False
        if self.file.is_durable:
            self._end_wait()
        elif self._needs_background_fsync:
            self.start_task(partial(self._fsync, self._background_fsyncs))
        self._needs_background_fsync = False
        if self.cluster.save_error:
            self.cluster.save_error = ""
            self.log.warning(f"{self.file.path} can be saved again.")
        if self._unsaved is not None:
            waiting = self._unsaved.waiting
            self._unsaved = None
            for effect in waiting:
                self.cluster.apply(effect)

    async def _fsync(self, number: int) -> None:
        """Fsync the last save in a thread, for request `number`. End the wait unless a later one exists."""
        try:
            if sync := self.file.sync_later():
                await self.file.disk.in_background(sync)
        except OSError:
            self._ask_again()
        else:
            if number == self._background_fsyncs:
                self._end_wait()

    def _end_wait(self) -> None:
        """Wake the migrations, if they wait for nodes.conf to be durable."""
        if self.cluster.awaits_fsync:
            self.cluster.awaits_fsync = False
            self.on_fsynced()

    def _failed(self, reason: str) -> None:
        """Log the failure once, and hold back what depends on the save. See `shoal.cluster.state.unsaved`."""
        if not self.cluster.save_error:
            self.log.warning(
                f"Could not save {self.file.path}: {reason}. Going on, and trying again."
                " Until it succeeds this node neither votes nor takes over for its primary."
            )
        self.cluster.save_error = reason
        if self.must_be_durable and self._unsaved is None:
            self._unsaved = Unsaved(self._saved, self.cluster.view)
