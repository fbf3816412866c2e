"""One node's process. It steps the state machine, performs its effects, and can crash between any two."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, cast

from shoal.cluster.effects import (
    AnswerAdmin,
    BecomePrimary,
    CloseLink,
    Connect,
    Effect,
    FollowPrimary,
    PauseWrites,
    PersistConfig,
    ReplicateOpenSlots,
    ResetDataset,
    ResumeWrites,
    Send,
)
from shoal.cluster.events import (
    AdminRequest,
    DataLoaded,
    Event,
    ReplicationProgress,
    SetSlot,
    Tick,
    WritesPaused,
)
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.messages import NodeFlag
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.view import ClusterView, SavedNode
from shoal.node.runtime.disk.nodes_file import NodesFile
from shoal.node.runtime.disk.nodes_file_saves import NodesFileSaves
from shoal.node.runtime.process.log import Log
from shoal.node.server.cluster.cluster_mode import NEED_A_SAVE, ClusterMode
from tests.sim.data import Data, Persistence, Version
from tests.sim.disk import Disk
from tests.sim.primary_link import PrimaryLink

if TYPE_CHECKING:
    from tests.sim.world import World

EPOCH_MS = 1_700_000_000_000
PORT = 7000


class _SavingLog:
    """Sends the warnings of `NodesFileSaves` to the trace."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def warning(self, text: str) -> None:
        self._process.world.log(f"node {self._process.number}: {text}")


class Process:
    """A process that can be paused, crashed and restarted. Each start and crash increments `incarnation`."""

    def __init__(self, world: World, number: int, settings: ClusterSettings, clock_skew_ms: int) -> None:
        self.world = world
        self.number = number
        self.ip = f"10.0.0.{number + 1}"
        self.bus_port = PORT + 10000
        self.settings = settings
        self.disk = Disk()
        self.data = Data()
        self.saves: NodesFileSaves
        self.save_now: Callable[[], str]
        self.save_error = ""
        self.incarnation = 0
        self.machine: ClusterMachine | None = None
        self.paused = False
        self.crash_after_effects: int | None = None
        self._clock_skew_ms = clock_skew_ms
        self._inbox: deque[Event] = deque()
        self._last_inbound_link = 0
        self._tick_at: int | None = None
        self.primary_link: PrimaryLink | None = None
        self.keys_in_flight: set[bytes] = set()
        """Keys that MIGRATE is sending. They cannot be written."""
        self._writes_paused_until = 0
        self._saved_self: SavedNode | None = None
        self._reported: ReplicationProgress | None = None

    @property
    def alive(self) -> bool:
        return self.machine is not None

    @property
    def is_primary(self) -> bool:
        """Whether the node is running and considers itself a primary."""
        return self.machine is not None and self.machine.view.myself.is_primary

    @property
    def now_ms(self) -> int:
        """The node's clock, including its skew."""
        return EPOCH_MS + self.world.scheduler.now + self._clock_skew_ms

    def next_inbound_link(self) -> int:
        self._last_inbound_link -= 1
        return self._last_inbound_link

    # Starting and stopping

    def start(self) -> None:
        self.incarnation += 1
        rng = Random(f"{self.world.seed} node {self.number} life {self.incarnation}")
        self.machine = ClusterMachine(self.settings, rng, self.data, self.disk.read(), self.now_ms)
        self.save_error = ""
        self.saves = self._begin_saving()
        self._inbox.clear()
        self._reported = None
        self._writes_paused_until = 0
        if self.machine.view.myself.is_primary and self.incarnation > 1:
            self.data.begin_stream()
        self.world.started(self)
        self._tick_at = self.world.scheduler.now
        self.world.scheduler.after(0, partial(self._join, self.incarnation))

    def _begin_saving(self) -> NodesFileSaves:
        """The real code decides when nodes.conf is saved, and what may be sent while saves fail."""
        return NodesFileSaves(
            cast(ClusterMode, self),
            cast(NodesFile, self.disk),
            cast(Log, _SavingLog(self)),
            is_saved=True,
            clock=lambda: self.world.scheduler.now / 1000,
        )

    @property
    def view(self) -> ClusterView:
        """Available only while the node runs."""
        assert self.machine is not None
        return self.machine.view

    def _join(self, incarnation: int) -> None:
        """Report the loaded dataset to the state machine, and start the timers."""
        if self.incarnation != incarnation or self.machine is None:
            return
        if not self.data.is_empty():
            self.receive(DataLoaded(tuple(sorted(self.data.slots))))
        self._tick(incarnation)
        self._replicate(incarnation)

    def crash(self, *, power_lost: bool) -> None:
        """Stop at once and break all connections. A power failure also loses unsynced data."""
        if self.machine is None:
            return
        self.world.log(f"node {self.number} crashes, power_lost={power_lost}")
        self.machine = None
        self.paused = False
        self.crash_after_effects = None
        self.world.network.close_all(self)
        self.incarnation += 1
        self.disk.crash(power_lost=power_lost)
        saved = self.disk.read()
        mine = (node for node in saved.nodes if node.flags & NodeFlag.MYSELF) if saved else ()
        self._saved_self = next(iter(mine), None)
        self.primary_link = None
        self.keys_in_flight.clear()
        self.data.restart(self.world.options.persistence)
        self.world.writes.forget_unrecoverable()

    def resume(self) -> None:
        """End a pause, and handle the queued events in order."""
        self.paused = False
        while self._inbox and self.machine is not None and not self.paused:
            self.step(self._inbox.popleft())
        self._tick_at = None
        self._schedule_tick()

    # Stepping

    def receive(self, event: Event) -> None:
        if self.paused:
            self._inbox.append(event)
        elif self.machine is not None:
            self.step(event)

    def admin(self, request: AdminRequest) -> AnswerAdmin | None:
        """Return the answer to an operator's request, or None if the node does not answer.

        A SETSLOT that would have to wait for the end of a manual failover counts as not answered.
        """
        if self.machine is None or self.paused:
            return None
        if isinstance(request, SetSlot) and self.writes_are_paused:
            return None
        if self.save_error and isinstance(request, NEED_A_SAVE):
            return AnswerAdmin("ERR Nothing was changed: nodes.conf cannot be saved", is_error=True)
        return self.step(request)

    def step(self, event: Event) -> AnswerAdmin | None:
        """Report replication progress, then handle the event. Return the answer to an admin request."""
        incarnation = self.incarnation
        progress = self._progress()
        if progress != self._reported:
            self._reported = progress
            self._step(progress)
        return self._step(event) if self.incarnation == incarnation else None

    def _progress(self) -> ReplicationProgress:
        primary_link = self.primary_link
        if primary_link is None:
            return ReplicationProgress(self.data.offset)
        return ReplicationProgress(
            self.data.offset, primary_link.is_connected, primary_link.last_seen_ms, primary_link.node
        )

    def _step(self, event: Event) -> AnswerAdmin | None:
        """One step and its effects in order. The process may die between any two of them."""
        machine = self.machine
        if machine is None:
            return None
        answer = None
        incarnation, saves = self.incarnation, self.saves
        for effect in self.world.observed_step(self, machine, event):
            if self.crash_after_effects is not None:
                self.crash_after_effects -= 1
                if self.crash_after_effects < 0:
                    self.crash(power_lost=True)
                    self.world.restart_later(self)
            if self.incarnation != incarnation:
                return None
            if isinstance(effect, AnswerAdmin):
                answer = effect
            admitted = saves.admit(effect) if saves.must_be_durable else effect
            if admitted is not None:
                self.apply(cast(Effect, admitted))
        if self.incarnation != incarnation:
            return None
        if saves.is_due:
            saves.end_turn()
        if self.data.saved != self.data.position:
            self.save_data()
        self._schedule_tick()
        return answer

    def apply(self, effect: Effect) -> None:
        """Perform an effect, as the runtime and `ClusterMode` do."""
        match effect:
            case Send(link, message):
                self.world.sending(self, link, message)
            case Connect():
                self.world.network.connect(self, effect)
            case CloseLink(link):
                self.world.network.close(self, link)
            case PersistConfig(fsync):
                self.saves.ask(fsync=fsync)
            case BecomePrimary():
                if self.primary_link is not None:
                    self.primary_link = None
                    self.data.begin_stream()
            case FollowPrimary(node, host, _):
                self._follow(node, host)
            case ResetDataset():
                self.data.clear()
            case ReplicateOpenSlots(requests):
                if not self.writes_are_paused:
                    for change in requests:
                        self.data.append(change)
            case PauseWrites(until_ms):
                self._writes_paused_until = until_ms
                self.world.scheduler.after(1, partial(self._paused, self.incarnation))
            case ResumeWrites():
                self._writes_paused_until = 0

    def _schedule_tick(self) -> None:
        if self.machine is None:
            return
        due = self.machine.next_deadline() - EPOCH_MS - self._clock_skew_ms
        due = max(due, self.world.scheduler.now + 1)
        if self._tick_at is None or due < self._tick_at:
            self._tick_at = due
            self.world.scheduler.at(due, partial(self._tick, self.incarnation))

    def _tick(self, incarnation: int) -> None:
        due = self._tick_at is not None and self._tick_at <= self.world.scheduler.now
        if self.incarnation == incarnation and not self.paused and due:
            self._tick_at = None
            self.step(Tick())

    # Data

    def write(self, key: bytes, version: Version | None) -> None:
        """Set a key, or delete it if `version` is None."""
        self.data.write(key, version)
        self.save_data()

    def save_data(self) -> None:
        """Save the dataset after every change. nodes.conf is synced first."""
        if self.machine is None or self.world.options.persistence is Persistence.NONE:
            return
        if first := self.saves.sync_before_data():
            first()
        if not self.saves.is_due:
            self.data.saved = self.data.position

    @property
    def accepts_writes(self) -> bool:
        return self.primary_link is None and not self.writes_are_paused

    @property
    def writes_are_paused(self) -> bool:
        return self.now_ms < self._writes_paused_until

    @property
    def primary_id(self) -> str | None:
        """This node's primary according to its view or, while it is down, its disk."""
        if self.machine is not None:
            primary = self.machine.view.myself.primary
            return primary.id if primary is not None else None
        return self._saved_self.primary if self._saved_self else None

    @property
    def shard_id(self) -> str | None:
        """The shard that this node belongs to; while it is down, according to its disk."""
        myself = self.view.myself if self.alive else self._saved_self
        return myself.shard_id if myself else None

    @property
    def has_synced(self) -> bool:
        """Whether this replica has ever synced with its current primary."""
        return self.primary_link is not None and self.primary_link.last_seen_ms is not None

    def _follow(self, node: str, host: str) -> None:
        if self.primary_link is not None and self.primary_link.host == host:
            self.primary_link.node = node
            return
        self.keys_in_flight.clear()
        rng = Random(f"{self.world.seed} node {self.number} copies at {self.world.scheduler.now}")
        self.primary_link = PrimaryLink(self, node, host, rng)

    def _replicate(self, incarnation: int) -> None:
        """Poll the primary link periodically."""
        if self.incarnation != incarnation or self.machine is None:
            return
        self.world.scheduler.after(self.world.options.replication_ms, partial(self._replicate, incarnation))
        if self.primary_link is not None and not self.paused:
            self.primary_link.poll()
            if self.data.saved != self.data.position:
                self.save_data()

    def _paused(self, incarnation: int) -> None:
        if self.incarnation == incarnation and self.machine is not None and not self.paused:
            self.step(WritesPaused(self.data.offset))
