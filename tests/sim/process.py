"""One node's process: it runs the machine and carries out its effects, and may stop anywhere in between."""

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
from tests.sim.following import PrimaryLink

if TYPE_CHECKING:
    from tests.sim.world import World

EPOCH_MS = 1_700_000_000_000
PORT = 7000


class _SavingLog:
    """Where `NodesFileSaves` speaks of failures."""

    def __init__(self, process: Process) -> None:
        self._process = process

    def warning(self, text: str) -> None:
        self._process.world.log(f"node {self._process.number}: {text}")


class Process:
    """A process that can be stepped, paused, crashed and restarted. `life` counts its restarts."""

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
        self.life = 0
        self.machine: ClusterMachine | None = None
        self.paused = False
        self.crash_after_effects: int | None = None
        self._clock_skew_ms = clock_skew_ms
        self._inbox: deque[Event] = deque()
        self._last_inbound_link = 0
        self._tick_at: int | None = None
        self.following: PrimaryLink | None = None
        self.held_keys: set[bytes] = set()
        """Keys on their way to another node, which nobody may write to (`node/server/cluster/migrate.py`)."""
        self._writes_paused_until = 0
        self._saved_self: SavedNode | None = None
        self._reported: ReplicationProgress | None = None

    @property
    def alive(self) -> bool:
        return self.machine is not None

    @property
    def is_primary(self) -> bool:
        """Whether it runs, and holds itself to be one."""
        return self.machine is not None and self.machine.view.myself.is_primary

    @property
    def now_ms(self) -> int:
        """This machine's own idea of the time."""
        return EPOCH_MS + self.world.scheduler.now + self._clock_skew_ms

    def next_inbound_link(self) -> int:
        self._last_inbound_link -= 1
        return self._last_inbound_link

    # Life and death

    def start(self) -> None:
        self.life += 1
        rng = Random(f"{self.world.seed} node {self.number} life {self.life}")
        self.machine = ClusterMachine(self.settings, rng, self.data, self.disk.read(), self.now_ms)
        self.save_error = ""
        self.saves = self._begin_saving()
        self._inbox.clear()
        self._reported = None
        self._writes_paused_until = 0
        if self.machine.view.myself.is_primary and self.life > 1:
            self.data.begin_stream()
        self.world.started(self)
        self._tick_at = self.world.scheduler.now
        self.world.scheduler.after(0, partial(self._join, self.life))

    def _begin_saving(self) -> NodesFileSaves:
        """The real code decides when nodes.conf is saved, and what may leave while it cannot be."""
        return NodesFileSaves(
            cast(ClusterMode, self),
            cast(NodesFile, self.disk),
            cast(Log, _SavingLog(self)),
            is_saved=True,
            clock=lambda: self.world.scheduler.now / 1000,
        )

    @property
    def view(self) -> ClusterView:
        """What this node knows; only while it runs."""
        assert self.machine is not None
        return self.machine.view

    def _join(self, life: int) -> None:
        """The data are loaded: tell the machine of them, and begin to take part."""
        if self.life != life or self.machine is None:
            return
        if not self.data.is_empty():
            self.receive(DataLoaded(tuple(sorted(self.data.slots))))
        self._tick(life)
        self._replicate(life)

    def crash(self, *, power_lost: bool) -> None:
        """Stop at once. Connections break, and what was not synced is gone if the power went too."""
        if self.machine is None:
            return
        self.world.log(f"node {self.number} crashes, power_lost={power_lost}")
        self.machine = None
        self.paused = False
        self.crash_after_effects = None
        self.world.network.close_all(self)
        self.life += 1
        self.disk.crash(power_lost=power_lost)
        saved = self.disk.read()
        mine = (node for node in saved.nodes if node.flags & NodeFlag.MYSELF) if saved else ()
        self._saved_self = next(iter(mine), None)
        self.following = None
        self.held_keys.clear()
        self.data.restart(self.world.options.persistence)
        self.world.writes.forget_what_is_gone()

    def resume(self) -> None:
        """Go on after a pause: what arrived meanwhile is handled now, in order."""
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
        """What an operator is answered; None if the node does not answer.

        A SETSLOT that would have to wait for the end of a planned failover counts as not answered.
        """
        if self.machine is None or self.paused:
            return None
        if isinstance(request, SetSlot) and self.writes_are_paused:
            return None
        if self.save_error and isinstance(request, NEED_A_SAVE):
            return AnswerAdmin("ERR Nothing was changed: nodes.conf cannot be saved", is_error=True)
        return self.step(request)

    def step(self, event: Event) -> AnswerAdmin | None:
        """Take in how far the data are, then the event. Returns the answer to an operator's request."""
        life = self.life
        progress = self._progress()
        if progress != self._reported:
            self._reported = progress
            self._step(progress)
        return self._step(event) if self.life == life else None

    def _progress(self) -> ReplicationProgress:
        following = self.following
        if following is None:
            return ReplicationProgress(self.data.offset)
        return ReplicationProgress(
            self.data.offset, following.is_connected, following.last_seen_ms, following.node
        )

    def _step(self, event: Event) -> AnswerAdmin | None:
        """One step and its effects in order. The process may die between any two of them."""
        machine = self.machine
        if machine is None:
            return None
        answer = None
        life, saves = self.life, self.saves
        for effect in self.world.observed_step(self, machine, event):
            if self.crash_after_effects is not None:
                self.crash_after_effects -= 1
                if self.crash_after_effects < 0:
                    self.crash(power_lost=True)
                    self.world.restart_later(self)
            if self.life != life:
                return None
            if isinstance(effect, AnswerAdmin):
                answer = effect
            admitted = saves.admit(effect) if saves.must_be_durable else effect
            if admitted is not None:
                self.apply(cast(Effect, admitted))
        if self.life != life:
            return None
        if saves.is_due:
            saves.end_turn()
        if self.data.saved != self.data.place:
            self.save_data()
        self._schedule_tick()
        return answer

    def apply(self, effect: Effect) -> None:
        """Carry out an effect, as `Node` and `ClusterMode` do."""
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
                if self.following is not None:
                    self.following = None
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
                self.world.scheduler.after(1, partial(self._paused, self.life))
            case ResumeWrites():
                self._writes_paused_until = 0

    def _schedule_tick(self) -> None:
        if self.machine is None:
            return
        due = self.machine.next_deadline() - EPOCH_MS - self._clock_skew_ms
        due = max(due, self.world.scheduler.now + 1)
        if self._tick_at is None or due < self._tick_at:
            self._tick_at = due
            self.world.scheduler.at(due, partial(self._tick, self.life))

    def _tick(self, life: int) -> None:
        due = self._tick_at is not None and self._tick_at <= self.world.scheduler.now
        if self.life == life and not self.paused and due:
            self._tick_at = None
            self.step(Tick())

    # Data

    def write(self, key: bytes, version: Version | None) -> None:
        """A client's or a tool's change of a key; None if it is gone."""
        self.data.write(key, version)
        self.save_data()

    def save_data(self) -> None:
        """The data are saved with every change, and nodes.conf before them."""
        if self.machine is None or self.world.options.persistence is Persistence.NONE:
            return
        if first := self.saves.sync_before_data():
            first()
        if not self.saves.is_due:
            self.data.saved = self.data.place

    @property
    def takes_writes(self) -> bool:
        """Whether its data are its own to change, now."""
        return self.following is None and not self.writes_are_paused

    @property
    def writes_are_paused(self) -> bool:
        return self.now_ms < self._writes_paused_until

    @property
    def primary_id(self) -> str | None:
        """Whom this node follows by its own word; one that is down by what its disk says."""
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
    def has_copy(self) -> bool:
        """Whether this replica has had its primary's data since it follows it."""
        return self.following is not None and self.following.last_seen_ms is not None

    def _follow(self, node: str, host: str) -> None:
        if self.following is not None and self.following.host == host:
            self.following.node = node
            return
        self.held_keys.clear()
        rng = Random(f"{self.world.seed} node {self.number} copies at {self.world.scheduler.now}")
        self.following = PrimaryLink(self, node, host, rng)

    def _replicate(self, life: int) -> None:
        """Some time passes for the data: a replica takes in what has come."""
        if self.life != life or self.machine is None:
            return
        self.world.scheduler.after(self.world.options.replication_ms, partial(self._replicate, life))
        if self.following is not None and not self.paused:
            self.following.go_on()
            if self.data.saved != self.data.place:
                self.save_data()

    def _paused(self, life: int) -> None:
        if self.life == life and self.machine is not None and not self.paused:
            self.step(WritesPaused(self.data.offset))
