"""When nodes.conf is written: once for many changes, before what counts on it, and again if it failed."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from shoal.cluster.effects import (
    CloseLink,
    ClusterStateChanged,
    Connect,
    Note,
    PersistConfig,
    TopologyChanged,
)
from shoal.cluster.messages import Header
from shoal.cluster.unsaved import SavedIdentity, Unsaved
from shoal.node.runtime.disk.nodes_file import NodesFile, NodesFileError
from shoal.node.server.effects import AppendToAof, FsyncAof

if TYPE_CHECKING:
    from shoal.node.runtime.process.log import Log
    from shoal.node.server.cluster.cluster_mode import ClusterMode
    from shoal.node.server.effects import ServerEffect

APART_SECONDS = 0.05
"""Saves that nothing waits for are at least so far apart."""
RETRY_SECONDS = 0.5
"""A save that failed is tried again after so long."""

INDEPENDENT = (
    AppendToAof,
    CloseLink,
    ClusterStateChanged,
    Connect,
    Note,
    PersistConfig,
    FsyncAof,
    TopologyChanged,
)
"""Effects that tell nobody anything and delete nothing: a save may come after them."""


class NodesFileSaves:
    """Carries out PersistConfig.

    A tool that moves five thousand slots asks for five thousand saves. Each save writes the state as it is by
    then, so one that comes later does the work of all before it. A durable save may wait until the first
    effect that depends on it, at the latest until the turn's replies; any other save may wait for longer.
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
        """A save was asked for and has not succeeded yet."""
        self.must_be_durable = False
        """Something counts on it."""
        self._word = SavedIdentity.of(cluster.view) if is_saved else None
        self._unsaved: Unsaved | None = None
        """While a durable save is overdue because the disk failed."""
        self._clock = clock
        self._not_before = 0.0
        cluster.save_now = self.save_now

    def ask(self, *, fsync: bool) -> None:
        """PersistConfig."""
        self.is_due = True
        self.must_be_durable = self.must_be_durable or fsync

    def admit(self, effect: ServerEffect) -> ServerEffect | None:
        """Save first if the effect depends on it. Returns what of the effect may be done, maybe nothing."""
        if isinstance(effect, INDEPENDENT):
            return effect
        self.save_if_durable()
        return effect if self._unsaved is None else self._unsaved.admit(effect)

    def end_turn(self) -> None:
        """Save what is due: before the turn's replies if it must be durable, else every now and then."""
        if self.must_be_durable:
            self.save_if_durable()
        elif self._clock() >= self._not_before:
            self._save()

    def save_if_durable(self) -> None:
        """Make the configuration durable if that was asked for, unless it has just been tried in vain."""
        if self.must_be_durable and (self._unsaved is None or self._clock() >= self._not_before):
            self._save()

    def save_now(self) -> str:
        """CLUSTER SAVECONFIG, and the end of the process. Returns what is wrong, or nothing."""
        self.ask(fsync=True)
        self._save()
        return self.cluster.save_error

    def sync_before_data(self) -> Callable[[], None] | None:
        """What has to be done before data are made durable, in any thread; None if nothing.

        How it arises: a slot is opened, which nothing has to wait for, and keys move away. The power fails.
        What goes wrong without the rule: that the keys are gone is on disk, and where they went is not. Their
        old node, started again, serves them as if they had never been.
        The rule: nodes.conf is durable no later than data that came after it.
        """
        if self.is_due:
            self._save()
        return self.file.sync_later()

    def sayable(self, header: Header | None) -> Header | None:
        """What of a header is on disk."""
        return header if header is None or self._unsaved is None else self._unsaved.correct(header)

    def _save(self) -> None:
        try:
            self.file.save(self.cluster.machine.saved(), fsync=self.must_be_durable)
        except (OSError, NodesFileError) as error:
            self._not_before = self._clock() + RETRY_SECONDS
            self._failed(error.strerror or str(error) if isinstance(error, OSError) else str(error))
            return
        self._not_before = self._clock() + APART_SECONDS
        if self.must_be_durable:
            self._word = SavedIdentity.of(self.cluster.view)
        self.is_due = self.must_be_durable = False
        if self.cluster.save_error:
            self.cluster.save_error = ""
            self.log.warning(f"{self.file.path} can be saved again.")
        if self._unsaved is not None:
            waiting, self._unsaved = self._unsaved.waiting, None
            for effect in waiting:
                self.cluster.apply(effect)

    def _failed(self, reason: str) -> None:
        """Say so once, and go on without what depends on the save: see `shoal.cluster.unsaved`."""
        if not self.cluster.save_error:
            self.log.warning(
                f"Could not save {self.file.path}: {reason}. Going on, and trying again."
                " Until it succeeds this node neither votes nor takes over for its primary."
            )
        self.cluster.save_error = reason
        if self.must_be_durable and self._unsaved is None:
            self._unsaved = Unsaved(self._word)
