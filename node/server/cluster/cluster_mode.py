"""Where the cluster machine and the dataset meet: events go in here, effects about data are done here.

The machine's effects join the server's own in `server.effects`, in order. The runtime carries out those
that need a socket or a disk and hands the rest back to `apply`, so that "not before the configuration is
on disk" holds for a change of role just as for a message.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING

from shoal.cluster.context import message_type
from shoal.cluster.effects import (
    AnswerAdmin,
    BecomePrimary,
    ClusterStateChanged,
    DeliverPublish,
    Effect,
    FollowPrimary,
    PauseWrites,
    ReplicateOpenSlots,
    ResetDataset,
    ResumeWrites,
    TopologyChanged,
)
from shoal.cluster.events import (
    AdminRequest,
    BumpEpoch,
    DataLoaded,
    Event,
    Failover,
    MessageReceived,
    PublishToCluster,
    Replicate,
    ReplicationProgress,
    Reset,
    SetConfigEpoch,
    SetSlot,
    SetSlotNode,
    SettingsChanged,
    WritesPaused,
)
from shoal.cluster.machine import ClusterMachine
from shoal.cluster.settings import ClusterSettings
from shoal.cluster.slot_sets import slots_of
from shoal.cluster.view import ClusterView, SavedConfig
from shoal.node.resp.replies import OK, CommandError, Reply, Status
from shoal.node.server.cluster import open_slot_encoding
from shoal.node.server.cluster.settings import CLUSTER_DIRECTIVES, apply_config
from shoal.node.server.command_entry import NOT_SERVED, SERVED, SERVED_IF_ASKED

if TYPE_CHECKING:
    from shoal.node.dataset.keyspace import Keyspace
    from shoal.node.server.effects import ServerEffect
    from shoal.node.server.server import Server

NEED_A_SAVE = (BumpEpoch, Failover, Replicate, Reset, SetConfigEpoch, SetSlotNode)
"""Requests that would have no effect, or only half of one, while nodes.conf cannot be saved."""


class _KeyCounts:
    """The two facts about the data that the machine may ask for."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._database = keyspace.databases[0]

    def count_keys_in_slot(self, slot: int) -> int:
        return len(self._database.tables[slot])

    def is_empty(self) -> bool:
        return not len(self._database)


class ClusterMode:
    """The cluster side of a server."""

    def __init__(
        self, server: Server, settings: ClusterSettings, rng: Random, saved: SavedConfig | None, now_ms: int
    ) -> None:
        self.server = server
        self.machine = ClusterMachine(settings, rng, _KeyCounts(server.keyspace), saved, now_ms)
        self.settings = settings
        self.link_buffer_limit_exceeded = 0
        self.dropped_message_type: int | None = None
        """Packets of this type are lost on arrival: DEBUG DROP-CLUSTER-PACKET-FILTER."""
        server.config.on_change(CLUSTER_DIRECTIVES, self._settings_changed)
        self.has_stepped = False
        """Whether the machine took anything in since the runtime last asked when it is due."""
        self.save_error = ""
        """Why nodes.conf could not be saved the last time."""
        self.save_now: Callable[[], str] = lambda: ""
        """Saves nodes.conf and returns what went wrong; the runtime sets it."""
        self._is_topology_stale = True
        self._progress: ReplicationProgress | None = None
        self._followed: str | None = None
        """The id of the node that is replicated from."""
        self._served_bits = (0, 0)
        """The slots that are SERVED, and those SERVED_IF_ASKED."""
        server.context.cluster = self.machine
        self._update_gates()

    def data_loaded(self) -> None:
        """At the start, after loading: the machine learns which slots have keys.

        A replica that goes on from its snapshot goes on with the open slots of that moment, too. Those of
        nodes.conf may be older, and the stream will not repeat what is missing.
        """
        if self.server.replication.loaded_open_slots is not None:
            self.open_slots_copied(self.server.replication.loaded_open_slots)
        tables = self.server.keyspace.databases[0].tables
        slots = tuple(slot for slot, table in enumerate(tables) if table)
        if slots:
            self.step(DataLoaded(slots))
        self._update_gates()

    @property
    def view(self) -> ClusterView:
        """What this node knows about its cluster."""
        return self.machine.view

    def step(self, event: Event) -> None:
        """Let the machine take in an event; its effects queue up behind those already waiting."""
        if self.dropped_message_type is not None and self._is_dropped(event):
            return
        self._tell_progress()
        self.server.effects += self._step(event)

    def _step(self, event: Event) -> list[Effect]:
        self.has_stepped = self._is_topology_stale = True
        keyspace = self.server.keyspace
        return self.machine.step(event, keyspace.steady_ms, keyspace.now_ms)

    def _is_dropped(self, event: Event) -> bool:
        return isinstance(event, MessageReceived) and message_type(event.message) == self.dropped_message_type

    def _tell_progress(self) -> None:
        """Have the machine judge what comes next by the data as they are now, not as of its last event."""
        progress = replace(self.server.replication_progress(), primary=self._followed)
        if progress != self._progress:
            self._progress = progress
            self.server.effects += self._step(progress)

    def _settings_changed(self) -> None:
        apply_config(self.server.config, self.settings)
        self.step(SettingsChanged())

    def request(self, request: AdminRequest) -> Reply:
        """Do what an operator asks; the answer leaves after everything the request led to."""
        if self.save_error and isinstance(request, NEED_A_SAVE):
            raise CommandError(f"ERR Nothing was changed: nodes.conf cannot be saved: {self.save_error}")
        self._tell_progress()
        answer: Reply = None
        for effect in self._step(request):
            if isinstance(effect, AnswerAdmin):
                answer = Status(effect.text.encode())
                if effect.is_error:
                    raise CommandError(effect.text)
            else:
                self.server.effects.append(effect)
        return answer

    def save(self) -> Reply:
        """CLUSTER SAVECONFIG."""
        error = self.save_now()
        if error:
            raise CommandError(f"ERR error saving the cluster node config: {error}")
        return OK

    def publish(self, channel: bytes, message: bytes, *, sharded: bool) -> None:
        """Carry a message to the subscribers of other nodes: all of them, or those of our shard."""
        self.step(PublishToCluster(channel, message, sharded))

    def apply(self, effect: ServerEffect) -> None:
        """Carry out an effect that concerns data or clients."""
        server = self.server
        match effect:
            case BecomePrimary():
                self._followed = None
                server.become_primary()
            case FollowPrimary(node, host, port):
                self._followed = node
                server.follow_primary(host, port)
            case ResetDataset():
                server.keyspace.flush()
            case ReplicateOpenSlots(requests):
                self._replicate(requests)
            case PauseWrites(until_ms):
                server.pause.failover_until_ms = until_ms
                self.step(WritesPaused(server.replication_progress().offset))
            case ResumeWrites():
                server.pause.failover_until_ms = 0
                server.blocked.resume_paused()
            case TopologyChanged() | ClusterStateChanged():
                if not self._is_topology_stale:
                    return  # one look is enough for all steps of a turn: a tool may move thousands of slots
                self._is_topology_stale = False
                self._update_gates()
                server.blocked_on_keys.redirect_clients()
                server.pubsub.leave_slots(self._is_ours)
            case DeliverPublish(channel, message, sharded):
                if sharded:
                    server.pubsub.publish_sharded(channel, message)
                else:
                    server.pubsub.publish(channel, message)
            case _:
                raise AssertionError(f"nobody carries out {effect!r}")

    def _update_gates(self) -> None:
        """Bring up to date the table of slots the hot path may serve without asking `route`.

        Moving a slot changes the topology four times: only the slots that differ are looked at.
        """
        view, served = self.view, self.server.gates.served
        assert served is not None
        self.server.gates.cluster_ok = view.state_ok
        is_primary = view.myself.is_primary
        arriving = view.importing_bits if is_primary else 0
        stable = view.myself.slot_bits & ~view.migrating_bits & ~arriving if is_primary else 0
        was_stable, was_arriving = self._served_bits
        self._served_bits = stable, arriving
        for slot in slots_of(was_stable & ~stable | was_arriving & ~arriving):
            served[slot] = NOT_SERVED
        for slot in slots_of(stable & ~was_stable):
            served[slot] = SERVED
        for slot in slots_of(arriving & ~was_arriving):
            served[slot] = SERVED_IF_ASKED

    def _is_ours(self, slot: int) -> bool:
        """Whether a slot is this shard's, or on its way here: where its shard channels may be listened to."""
        view = self.view
        return view.slot_owner[slot] is view.myself.shard_primary or slot in view.importing

    def _replicate(self, requests: Sequence[SetSlot]) -> None:
        """Put changes of open slots into the stream, unless a replica cannot read them.

        While a planned failover compares offsets nothing may move ours. SETSLOT waits then, like a write; and
        what the bus brings about in that time our replicas hear as well.
        """
        replication = self.server.replication
        if replication.stream.is_frozen or not all(
            one.knows_open_slots for one in replication.stream.attached
        ):
            return
        self.server.propagation.send_to_replicas([open_slot_encoding.command(one) for one in requests])

    def open_slots_copied(self, field: bytes) -> None:
        """A full synchronisation ended; this is what it said of the primary's open slots."""
        self.step(open_slot_encoding.parse(field))
